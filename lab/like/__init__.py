"""Imitations of kind, minikube and Kubespray, with the flaws of the originals."""
