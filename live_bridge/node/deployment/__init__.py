"""What a start or a reload puts in force: the policy, its role and its reserve, and how an operator tells their versions apart."""
