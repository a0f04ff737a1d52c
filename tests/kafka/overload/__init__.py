"""Generated requests of every shape, and what they cost a node."""
