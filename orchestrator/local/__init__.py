"""The machine that this program runs on: its directories, file locks and child processes."""
