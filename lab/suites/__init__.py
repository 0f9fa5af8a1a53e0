"""The tests that `make test` leaves out, as named suites whose latest results are tracked in git."""
