"""`play --fleet`: run a playbook on several clusters, stage by stage."""
