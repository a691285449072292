# The object stores come from conda-forge, unless they are on the PATH.
STORES_PATH := PATH="$(CACHE)/objectstores/bin:$$PATH"

.PHONY: sites

sites: build ## restore, switch and lose sites under load, against MinIO and SeaweedFS; ten minutes (SITES_FLAGS='-run /minio -rate 10000')
	@$(STORES_PATH) sh -c 'command -v minio && command -v weed' >/dev/null || $(CONDA_ENV) $(CACHE)/objectstores minio-server seaweedfs
	$(STORES_PATH) $(GO_TEST) -tags sites,$(TEST_TAGS) -count 1 -v -timeout 20m ./bench/sites $(SITES_FLAGS)
