# These targets need Python with its venv module, and install the rest. `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
# Keep the bytecode cache: recompiling costs each test process several seconds.
unexport PYTHONDONTWRITEBYTECODE

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
# The runtime and demo dependencies, without the development tools.
RUNS := $(VENV)/.runs
CONTEXT ?=
PIN := $(BIN)/uv pip compile -q --universal --python-version 3.15 --generate-hashes --no-header --no-strip-extras \
  --no-python-downloads
DOCKER ?= $(shell command -v docker || command -v podman)
STAGES = bash lab/files/stages.sh "$(MAKE)"
# Delete each test's files when it passes. Otherwise a later run has to delete them all at its end, on one core.
PYTEST := $(BIN)/pytest -q -n auto -o tmp_path_retention_policy=failed
BY_MODULE := --dist loadscope --no-loadscope-reorder
.PHONY: help setup demo demo-upgrade check test test-nodes qualify suites suite-next suites-changed suite lint types \
  unit api lab lab-down bench screens picture docs dist image lock clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## (.*)/  \1\t\2/' | expand -t 16

$(READY): requirements/dev.txt pyproject.toml orchestrator/__init__.py
	@bash lab/files/setup-venv.sh "$(PYTHON)" "$(VENV)" requirements/dev.txt
	@touch $@ $(RUNS)

$(RUNS): requirements/demo.txt pyproject.toml orchestrator/__init__.py
	@bash lab/files/setup-venv.sh "$(PYTHON)" "$(VENV)" requirements/demo.txt
	@touch $@

setup: $(READY) ## create the virtual environment, with locked dependencies

demo: $(RUNS) ## show a drain on simulated nodes, in about a minute (CONTEXT=… uses your own kind or minikube cluster)
	@$(BIN)/python -m lab demo $(if $(CONTEXT),--context $(CONTEXT))

demo-upgrade: $(RUNS) ## show a drain and an upgrade on real nodes (YES=1 skips the prompt; IMAGE=… TO=… set the node images)
	@$(BIN)/python -m lab demo-upgrade $(if $(IMAGE),--image $(IMAGE)) $(if $(TO),--to $(TO)) $(if $(YES),--yes)

check: $(READY) ## run lint, types, the unit tests and the quick scenarios; use before each commit
	+@$(MAKE) --no-print-directory -j2 lint types-linux
	+@$(MAKE) --no-print-directory unit

test: ## also run the slow scenarios, the contracts, the essential API tests and an install; needs no root, Go or Docker
	+@$(STAGES) setup static covered without-root

test-nodes: ## run the exercises on real nodes: a drain, a backup, two restores and an upgrade; needs root on Debian
	+@$(STAGES) setup node-images exercises

qualify: $(READY) ## run the suites that a release must pass, on one commit; takes six hours, and continues if interrupted
	@$(BIN)/python -m lab suites qualify

suites: $(READY) ## list the suites and journeys with their latest results, the most due first
	@$(BIN)/python -m lab suites list

suite-next: $(READY) ## run the most due one of the other suites, on a separate checkout of the last commit
	@$(BIN)/python -m lab suites next

suites-changed: $(READY) ## run each of them that has not passed since its area changed; can take a day
	@$(BIN)/python -m lab suites changed

suite: $(READY) ## run the suites in NAME="…" in the same way
	@$(BIN)/python -m lab suites run $(or $(NAME),$(error pass NAME=…; `make suites` lists the names))

lint: $(READY) ## check formatting, lint and import contracts, and run ShellCheck
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports --no-cache --no-logo
	$(BIN)/python -m lab.shellcheck

types: $(READY) ## run mypy for Linux and for macOS
	+@$(MAKE) --no-print-directory -j2 types-linux types-darwin

types-%:
	$(BIN)/mypy --platform $* --cache-dir .mypy_cache/$*

unit: $(READY) ## run the unit tests and the quick scenarios
	$(PYTEST) tests/unit tests/scenario --dist worksteal -m "not (slow or matrix or suite)"

api: $(READY) ## run the contracts and the essential API tests on a prebuilt control plane
	$(PYTEST) tests/api tests/contract $(BY_MODULE) -m "not suite"

# The stages of `test` and `test-nodes`.

static: $(READY)
	+@$(MAKE) --no-print-directory -j2 collect types-linux types-darwin lint

# Checks that the suites' modules can be imported too, and compiles all tests once instead of once in each worker.
collect: $(READY)
	$(BIN)/pytest --collect-only -qq -p no:syrupy | sed -E '/^tests.*: [0-9]+$$/d'

covered: $(READY)
	$(PYTEST) tests/unit --dist worksteal -m "not suite" --cov --cov-report=
	@$(BIN)/coverage report --include="$$($(BIN)/python -m lab.pure)" --fail-under=100 --show-missing --skip-covered

without-root: $(READY)
	$(PYTEST) tests/api tests/install tests/contract tests/hosts tests/scenario $(BY_MODULE) -m "not suite"

node-images: $(READY)
	@$(BIN)/python -m lab prepare

exercises: $(READY)
	$(BIN)/pytest -q tests/lab/test_exercises.py -m "not lab_full"

lab: $(READY) ## start a real cluster: 1 control plane node, 2 workers
	$(BIN)/python -m lab up

lab-down: $(RUNS) ## stop every cluster, control plane and daemon that the lab started
	$(BIN)/python -m lab down --all

bench: $(READY) ## benchmark drains against kubectl (docs/reference/measurements.md)
	$(BIN)/python -m lab bench defaults

screens: $(READY) ## regenerate the snapshots of all screens; then review the diff
	$(BIN)/pytest -q tests/unit tests/scenario -m screen --snapshot-update

picture: $(READY) ## upgrade real nodes, for the plan and the picture in the README; needs root on Debian
	$(BIN)/python -m lab.picture

docs: $(READY) ## regenerate the help, the references of commands, checks and output, the JSON Schema and the support tables
	@$(BIN)/python -m lab.command_index
	@$(BIN)/python -m lab.checks_page
	@$(BIN)/python -m lab.commands_page
	@$(BIN)/python -m lab.output_page
	@$(BIN)/python -m lab.support

dist: $(READY) ## build the wheel, the source archive and an offline bundle in dist/ (PLATFORM=… defaults to linux-amd64)
	@$(BIN)/python -m lab.dist $(or $(PLATFORM),linux-amd64)

image: $(READY) ## build the container image for `orchestrator schedule manifest` (IMAGE=… sets its name, BASE=… the base image)
	@rm -rf build/image && mkdir -p build/image
	@cp requirements/image.txt build/image
	@$(BIN)/pip wheel -q --no-deps --no-build-isolation -w build/image .
	$(or $(DOCKER),$(error install docker or podman)) build $(if $(BASE),--build-arg BASE=$(BASE)) $(BUILD_FLAGS) \
	  -t $(or $(IMAGE),orchestrator) -f orchestrator/maintenance/automation/in_cluster/Dockerfile build/image

lock: $(READY) ## update the locked dependencies, with hashes
	$(PIN) --upgrade --extra dev --extra demo -o requirements/dev.txt pyproject.toml
	$(PIN) --constraint requirements/dev.txt --extra demo -o requirements/demo.txt pyproject.toml
	$(PIN) --constraint requirements/dev.txt -o requirements/image.txt pyproject.toml
	echo pip | $(PIN) --upgrade -o requirements/installer.txt -

clean: ## delete the virtual environment and local caches (for the lab's cache, run `python -m lab clean`)
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .coverage dist build
