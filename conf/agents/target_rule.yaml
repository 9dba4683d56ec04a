# The tuned rule of a node with a target for attainment
name: target_rule
