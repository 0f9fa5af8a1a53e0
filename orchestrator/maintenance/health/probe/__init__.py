"""Try a node with a new pod: does it start, and does it reach other pods, DNS and a new Service?"""
