"""Run an upgrade or a playbook on a copy of the cluster: `rehearse`."""
