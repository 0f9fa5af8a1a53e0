"""The unfinished states of a cluster, such as stopped or on trial, and which commands may run in them."""
