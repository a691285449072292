# Targets for the Helm chart. Helm and the control plane come from conda-forge, unless they are on the PATH.
HELM_PATH := PATH="$(CACHE)/helm/bin:$(CACHE)/kubernetes/bin:$$PATH"
HELM_TEST  = $(HELM_PATH) $(GO_TEST) -tags helm,$(TEST_TAGS) -count 1 ./deploy/helm/test
CONDA_ENV := micromamba create -q -y -c conda-forge -p

.PHONY: helm-check helm-test

helm-check: build ## lint and render the Helm chart (installs helm with micromamba if it is missing)
	@$(HELM_PATH) command -v helm >/dev/null || $(CONDA_ENV) $(CACHE)/helm kubernetes-helm=4
	$(HELM_TEST) -run TestChart

# In its own namespaces, the test reaches no network, and no process outlives it.
helm-test: helm-check ## install, upgrade and scale the chart on a real control plane, under load; needs root; about ten minutes
	@$(HELM_PATH) command -v kube-apiserver >/dev/null || \
	  $(CONDA_ENV) $(CACHE)/kubernetes kubernetes-server=1.34 kubernetes-client=1.34 etcd
	$(HELM_TEST) -run TestLifecycle -v -timeout 30m -exec 'unshare --net --pid --fork --kill-child --mount-proc'
