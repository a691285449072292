package subscriptions

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A template holds an account's settings for the subscriptions of a name that do not exist yet. Its text is opaque here.
// Its key consists of two hashes, because a name and an account together may be longer than a name.
func templateKey(name, account string) string { return digest(name) + digest(account) }

func digest(s string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(s))) }

// Template returns an account's template for a name, or "".
func (r *Registry) Template(name, account string) string {
	rec, _ := r.record(key{meta.Templates, templateKey(name, account)})
	return rec.Policy
}

// Templates returns the templates of all accounts for a name.
func (r *Registry) Templates(name string) (all []string) {
	prefix := digest(name)
	for _, rec := range r.records(meta.Templates) {
		if strings.HasPrefix(rec.Name, prefix) {
			all = append(all, rec.Policy)
		}
	}
	return all
}

// ChangeTemplate replaces an account's template by the result of change, which may be called several times. The empty
// text deletes it.
func (r *Registry) ChangeTemplate(ctx context.Context, name, account string, change func(string) string) error {
	if err := r.Require(); err != nil {
		return err
	}
	if account != "" && r.Template(name, account) == "" && change("") != "" {
		all, suffix, own := r.records(meta.Templates), digest(account), 1
		for _, rec := range all {
			if strings.HasSuffix(rec.Name, suffix) {
				own++
			}
		}
		if err := access.CheckReserve(account, "configured share groups", own, len(all)+1, meta.MaxTemplates); err != nil {
			return err
		}
	}
	return retriable(r.cfg.Store.ChangeSubscription(ctx, meta.Templates, templateKey(name, account),
		func(rec *meta.Subscription, _ bool) bool {
			rec.Policy = change(rec.Policy)
			return rec.Policy != ""
		}))
}

func (r *Registry) records(topic protocol.TopicID) []meta.Subscription {
	if r.cfg.Store == nil {
		return nil
	}
	return r.cfg.Store.Image().Subscriptions(topic)
}

// Shared yields the names of a topic's shared subscriptions, by this broker's copy of the metadata.
func (r *Registry) Shared(topic protocol.TopicID) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, rec := range r.records(topic) {
			if rec.Shared && !yield(rec.Name) {
				return
			}
		}
	}
}

// CachedPolicy is Policy by this broker's copy of the metadata. A policy that was never set is zero.
func (r *Registry) CachedPolicy(topic protocol.TopicID, name string) (policy wire.Policy, shared bool) {
	rec, _ := r.record(key{topic, name})
	if p := decodePolicy(rec.Policy); p != nil {
		policy = *p
	}
	return policy, rec.Shared
}

// Declare records a shared subscription before it has cursors, unless it has a record. It refuses an exclusive one.
func (r *Registry) Declare(ctx context.Context, topic protocol.TopicID, name string, policy *wire.Policy) error {
	if err := r.Require(); err != nil {
		return err
	}
	var shared bool
	err := r.cfg.Store.ChangeSubscription(ctx, topic, name, func(rec *meta.Subscription, found bool) bool {
		if !found {
			rec.Shared, rec.Policy = true, string(policy.Append(nil))
		}
		shared = rec.Shared
		return true
	})
	if err == nil && !shared {
		return protocol.Errorf(protocol.CodeInvalidRequest, "subscription %s is exclusive", name)
	}
	return retriable(err)
}
