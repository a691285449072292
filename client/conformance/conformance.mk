# The conformance kit, tried with a second client.
PYTHON        := $(BIN)/python
PYTHON_CLIENT := client/conformance/python

.PHONY: conformance

conformance: build $(PYTHON)/installed ## test a small Python client, written only from protocol/SPEC.md, against the types, the vectors, the conformance kit and a cluster whose leader is killed; one minute
	$(PYTHON)/bin/python -m mypy --strict --cache-dir $(PYTHON)/mypy $(PYTHON_CLIENT)
	$(GO) build -o $(BIN)/conformance ./client/conformance
	PYTHONDONTWRITEBYTECODE=1 $(PYTHON)/bin/python -m unittest discover -s $(PYTHON_CLIENT)
	PYTHONDONTWRITEBYTECODE=1 $(BIN)/conformance $(PYTHON)/bin/python $(PYTHON_CLIENT)/client.py

$(PYTHON)/installed: $(PYTHON_CLIENT)/requirements.txt
	@python3 -m pip --version >/dev/null || $(APT_INSTALL) python3-pip python3-venv
	python3 -m venv --clear --without-pip $(PYTHON)
	python3 -m pip --python $(PYTHON)/bin/python install -q -r $<
	@touch $@
