# Baseline: the paper's centralised scheduler
name: paper_central
