package kafkaaccess

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func readCalls(change func(*ACL)) ACL {
	a := ACL{"User:ann", "*", Topic, "calls", Literal, Read, Allow}
	change(&a)
	return a
}

func TestACLsReadBackUnchanged(t *testing.T) {
	for text, change := range map[string]func(*ACL){
		"read:topic:calls":             func(a *ACL) { a.Principal = "User:ANONYMOUS" },
		"all:topic:calls*":             func(a *ACL) { a.Operation, a.Pattern = All, Prefixed },
		"read:transactional-id:*":      func(a *ACL) { a.Resource, a.Name = TransactionalID, "*" },
		"read:group:key=a *:ü":         func(a *ACL) { a.Resource, a.Name = Group, "key=a *:ü" },
		"create:cluster:kafka-cluster": func(a *ACL) { a.Operation, a.Resource, a.Name = Create, Cluster, ClusterName },
	} {
		got := Translate([]ACL{readCalls(change)})[0]
		require.NoError(t, got.Err)
		require.Equal(t, text, got.Rule.Topics)
		back, ok := FromRule(got.Identity, wire.ParseRule(got.Rule.Role, got.Rule.Target(), ""))
		require.True(t, ok)
		require.Equal(t, readCalls(change), back)
	}
}

func TestInexactACLsAreRefused(t *testing.T) {
	for message, change := range map[string]func(*ACL){
		"DENY":                func(a *ACL) { a.Permission = Deny },
		"host":                func(a *ACL) { a.Host = "192.0.2.1" },
		"each user":           func(a *ACL) { a.Principal = "User:*" },
		"User:NAME":           func(a *ACL) { a.Principal = "Group:noc" },
		"add-certificate":     func(a *ACL) { a.Principal = "User:CN=ann,O=acme" },
		"reserved":            func(a *ACL) { a.Principal = "User:anonymous" },
		"empty":               func(a *ACL) { a.Name, a.Pattern = "", Prefixed },
		`"calls*" would not`:  func(a *ACL) { a.Name = "calls*" },
		`"*" would not`:       func(a *ACL) { a.Name, a.Pattern = "*", Prefixed },
		"LITERAL":             func(a *ACL) { a.Pattern = Match },
		"operation any":       func(a *ACL) { a.Operation = Any },
		"delegation-token":    func(a *ACL) { a.Resource = 6 },
		"only administrators": func(a *ACL) { a.Name = "__consumer_offsets" },
		"space":               func(a *ACL) { a.Resource, a.Name = Group, " " },
		"USER administer":     func(a *ACL) { a.Operation, a.Resource, a.Name = All, Cluster, ClusterName },
		"USER observe":        func(a *ACL) { a.Operation, a.Resource, a.Name = Describe, Cluster, ClusterName },
	} {
		require.ErrorContains(t, Translate([]ACL{readCalls(change)})[0].Err, message)
	}
}

func TestAnACLIsRefusedWithItsException(t *testing.T) {
	allowed := readCalls(func(a *ACL) { a.Pattern = Prefixed })
	for refused, changes := range map[bool][]func(*ACL){
		true: {
			func(a *ACL) { a.Name = "calls.secret" }, func(a *ACL) { a.Name, a.Pattern = "c", Prefixed }, func(a *ACL) { a.Name = "*" },
			func(a *ACL) { a.Principal, a.Host = "User:*", "192.0.2.1" }, func(a *ACL) { a.Operation = All }, func(a *ACL) { a.Operation = Describe },
		},
		false: {
			func(a *ACL) { a.Name = "c" }, func(a *ACL) { a.Principal = "User:bob" }, func(a *ACL) { a.Operation = Write },
			func(a *ACL) { a.Resource = Group },
		},
	} {
		for _, change := range changes {
			denial := readCalls(change)
			denial.Permission = Deny
			require.Equal(t, refused, Translate([]ACL{allowed, denial})[0].Err != nil, "%s", denial)
		}
	}
}

func TestInexactQuotasAreRefused(t *testing.T) {
	var change wire.QuotaChange
	for _, value := range []float64{0, -1, 1.5, 1e19, math.NaN(), math.Inf(1)} {
		require.Error(t, SetQuota(&change, ProducerByteRate, value))
	}
	require.ErrorContains(t, SetQuota(&change, "request_percentage", 50), "cannot be enforced")
	RemoveQuota(&change, "request_percentage")
	require.Zero(t, change)
	name := new("ann")
	for _, entity := range [][]Entity{nil, {{UserEntity, nil}}, {{"client-id", name}}, {{UserEntity, name}, {"client-id", name}}} {
		_, err := QuotaIdentity(entity)
		require.ErrorContains(t, err, "not supported")
	}
}
