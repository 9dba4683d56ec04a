"""The study of whether independent learners collude on prices."""
