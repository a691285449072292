package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/clienttest"
)

// withManualDefinitions starts a cluster, and writes the manual's example and its secrets to a new working directory.
func withManualDefinitions(t *testing.T) {
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "install.md"))
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Definitions\n")
	require.True(t, found, "the heading has changed")
	example := strings.TrimPrefix(strings.Split(section, "```")[1], "yaml")
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"shop.yaml": example, "ann.password": "\ufeffsecret number one \r\n \r\n", "billing.token": "secret-number-two\n"} {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
}

func applyText(t *testing.T, text string, flags ...string) string {
	t.Helper()
	out, _, err := command(t, text, append([]string{"apply", "-"}, flags...)...)
	require.NoError(t, err, text)
	return out
}

func exportedDefinitions(t *testing.T) string {
	out, _ := mustRun(t, "cluster definitions --password-hashes")
	return out
}

func TestApplyEndsNoSuspensionUnasked(t *testing.T) {
	withManualDefinitions(t)
	const old = "identities: [{name: app, suspended: false}]"
	applyText(t, old)
	mustRun(t, "access suspend app")
	_, _, err := command(t, old, "apply", "-")
	require.ErrorContains(t, err, "--revive-revoked-rights")
	require.Contains(t, exportedDefinitions(t), "suspended: true")
	applyText(t, old, "--revive-revoked-rights")
	require.NotContains(t, exportedDefinitions(t), "suspended")
}

func TestApplyConverges(t *testing.T) {
	withManualDefinitions(t)
	require.Contains(t, applyText(t, "", "shop.yaml", "--dry-run"), "7 changes planned")
	require.Equal(t, "{}\n", exportedDefinitions(t))
	out := applyText(t, "", "shop.yaml")
	require.Contains(t, out, "7 changes made")
	require.Contains(t, out, "ends with a space")
	require.NotContains(t, out, "secret")
	_, _, err := command(t, "secret number one \n", "access", "set-password", "ann@example.com")
	require.NoError(t, err)
	require.JSONEq(t, `{"changes": [], "unchanged": 7}`, applyText(t, "", "shop.yaml", "--json"))

	require.NoError(t, os.WriteFile("new", []byte("secret number three"), 0o600))
	for text, want := range map[string]string{
		"topics: [{name: orders, partitions: 8, retention: 2w}]":                                    "partitions: 6 -> 8\n  retention: 7d -> 14d\n",
		"topics: [{name: orders, subscriptions: [{name: billing, shared: true, lease: 1m}]}]":       "billing\n  lease: unset -> 1m\n1 change",
		"topics: [{name: orders, subscriptions: [{name: audit, shared: true}]}]":                    "shared: unset -> true",
		`topics: [{name: k, kafka_settings: {cleanup.policy: "compact, delete", retention.ms: 5}}]`: "log_compaction: true",
		"buckets: [{name: carts, max_bytes: 1MB}]":                                                  "max_bytes: 1GiB -> 1MB",
		"identities: [{name: ann@example.com, password_file: new}]":                                 "com\n  set the password\n1 change",
		"identities: [{name: billing, token_file: new}]":                                            "billing\n  set the token\n1 change",
		"identities: [{name: billing, grants: []}]":                                                 "revoke consume orders, subscription billing",
		"identities: [{name: billing, certificates: [b2], claims: [sub=b]}]":                        "drop the certificate billing.apps.example",
		"identities: [{name: billing, quota: {connections: 0}, priorities: {default: 0}}]":          "unset -> 0\n  quota.connections: 200 -> unset\n1 change",
	} {
		require.Contains(t, applyText(t, text), want)
		require.Regexp(t, "^0 changes", applyText(t, text), text)
	}

	plain, _ := mustRun(t, "cluster definitions --json")
	require.NotContains(t, plain, "password")
	require.Regexp(t, "^0 changes", applyText(t, plain))
	exported := exportedDefinitions(t)
	require.Contains(t, exported, "password_hash")
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	applyText(t, exported)
	require.Equal(t, exported, exportedDefinitions(t))
}

func TestApplyChecksEverythingFirst(t *testing.T) {
	withManualDefinitions(t)
	applyText(t, "", "shop.yaml")
	before := exportedDefinitions(t)
	require.NoError(t, os.WriteFile("short", []byte("abc"), 0o600))
	subscription := func(keys string) string { return "topics: [{name: orders, subscriptions: [{" + keys + "}]}]" }
	for text, want := range map[string]string{
		"buckets: [{name: fine}]":                                               "declared twice",
		"buckets: [{name: orders}]":                                             "exists as a topic",
		"buckets: [{name: carts, partitions: 2}]":                               "cannot get more partitions",
		"topics: [{name: orders, partitions: 2}]":                               "cannot have fewer",
		"topics: [{name: a, replicas: 5}]":                                      "active brokers",
		"topics: [{partitions: 1}]":                                             "without a name",
		"topics: [{name: a, retention: 1h, kafka_settings: {retention.ms: 5}}]": "contradicts",
		"topics: [{name: orders, log_compaction: true}]":                        "has shared subscriptions",
		subscription("name: billing"):                                           "exists and is shared",
		subscription("name: a, lease: 1s"):                                      "add shared",
		subscription("name: a, shared: true, lease: 1ms"):                       "lease 1ms",
		subscription("name: a, shared: true, dead_letter_topic: b"):             "neither exists",
		"identities: [{name: a, grants: [{role: observe, topics: b}]}]":         "whole cluster",
		"identities: [{name: a, token_file: billing.token}]":                    "another identity",
		"identities: [{name: a, password_file: short}]":                         "at least 12 characters",
		"identities: [{name: billing, token_file: short}]":                      "at least 16 bytes",
		"identities: [{name: a, password_file: missing}]":                       "no such file",
		"identities: [{name: a, password_hash: hunter2}]":                       "must have the form",
		"identities: [{name: a, claims: [x=y]}, {name: b, claims: [x=y]}]":      "declared twice",

		"topics: [{name: orders, retention: 1d}]":                          "--allow-data-loss",
		"topics: [{name: orders, kafka_settings: {retention.bytes: 1}}]":   "--allow-data-loss",
		"topics: [{name: orders, queue_retention: true}]":                  "--allow-data-loss",
		"topics: [{name: orders-dead, log_compaction: true}]":              "--allow-data-loss",
		subscription(`name: billing, shared: true, dead_letter_topic: ""`): "--allow-data-loss",
		subscription("name: billing, shared: true, key_pattern: a"):        "--allow-data-loss",

		subscription(`name: billing, shared: true, dead_letter_topic: ":drop"`): "--allow-data-loss",
	} {
		_, _, err := command(t, "topics: [{name: fine}]\n---\n"+text, "apply", "-")
		require.ErrorContains(t, err, want, text)
	}
	require.Equal(t, before, exportedDefinitions(t))
	require.Contains(t, applyText(t, "topics: [{name: orders, retention: 1d}]", "--allow-data-loss"), "1 change made")

	applyText(t, subscription("name: billing, shared: true, ordered: true"))
	_, _, err := command(t, "topics: [{name: orders, partitions: 64}]", "apply", "-", "--dry-run")
	require.ErrorContains(t, err, "its ordered queue billing")
}
