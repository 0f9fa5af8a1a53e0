"""The Kubernetes API. No other package sends HTTP requests to it or imports the client library."""
