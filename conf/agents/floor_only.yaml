# Releases whatever the floor of a node with a target allows
name: floor_only
