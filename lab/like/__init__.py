"""Imitations of kind, minikube and Kubespray, including their quirks."""
