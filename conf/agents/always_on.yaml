# Baseline: `specialist`, whose engines all run
name: always_on
