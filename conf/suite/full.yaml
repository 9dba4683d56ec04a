# All suites
about: every experiment
include: [paper, learning, extended]
