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

// TemplateKey names a template, which holds an author's settings for the subscriptions of a name that do not exist yet.
// Its text is opaque here, and it counts against the author's account.
type TemplateKey struct{ Name, Author, Account string }

// recordName consists of hashes, because the parts together may be longer than a name.
func (k TemplateKey) recordName() string {
	return digest(k.Name) + digest(k.Author) + digest(k.Account)
}

func digest(s string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(s))) }

// Template returns the text of a template, or "".
func (r *Registry) Template(k TemplateKey) string {
	rec, _ := r.record(key{meta.Templates, k.recordName()})
	return rec.Policy
}

// Templates returns the templates of all authors for a name.
func (r *Registry) Templates(name string) (all []string) {
	prefix := digest(name)
	for _, rec := range r.records(meta.Templates) {
		if strings.HasPrefix(rec.Name, prefix) {
			all = append(all, rec.Policy)
		}
	}
	return all
}

// ChangeTemplate replaces a template by the result of change, which may be called several times. The empty
// text deletes it.
func (r *Registry) ChangeTemplate(ctx context.Context, k TemplateKey, change func(string) string) error {
	if !r.enabled() {
		return errNoStore
	}
	if k.Account != "" && r.Template(k) == "" && change("") != "" {
		all, suffix, own := r.records(meta.Templates), digest(k.Account), 1
		for _, rec := range all {
			if strings.HasSuffix(rec.Name, suffix) {
				own++
			}
		}
		if err := access.CheckReserve(k.Account, "configured share groups", own, len(all)+1, meta.MaxTemplates); err != nil {
			return err
		}
	}
	return retriable(r.cfg.Store.ChangeSubscription(ctx, meta.Templates, k.recordName(),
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

// CreatedByShareGroup reports whether Declare has created a subscription. A record that had to be restored from the
// cursors no longer says so.
func (r *Registry) CreatedByShareGroup(topic protocol.TopicID, name string) bool {
	rec, _ := r.record(key{topic, name})
	return rec.ShareGroup
}

// Exists reports whether a subscription has a record, or a cursor on a partition that is led here.
func (r *Registry) Exists(topic protocol.TopicID, name string) bool {
	if _, found := r.record(key{topic, name}); found || !r.enabled() {
		return found
	}
	for _, p := range r.ledPartitions(topic) {
		if _, exists := p.Cursor(name); exists {
			return true
		}
	}
	return false
}

// Exclusive reports whether a subscription is exclusive by its record or, if it has none, on a partition that is led here.
func (r *Registry) Exclusive(topic protocol.TopicID, name string) bool {
	if rec, found := r.record(key{topic, name}); found {
		return !rec.Shared
	}
	for _, p := range r.ledPartitions(topic) {
		if c, exists := p.Cursor(name); exists && !c.Shared {
			return true
		}
	}
	return false
}

// Declare records a share group's subscription before it has cursors, unless it has a record. It refuses an exclusive one.
func (r *Registry) Declare(ctx context.Context, topic protocol.TopicID, name string, policy *wire.Policy) error {
	if !r.enabled() {
		return errNoStore
	}
	var shared bool
	err := r.cfg.Store.ChangeSubscription(ctx, topic, name, func(rec *meta.Subscription, found bool) bool {
		if !found {
			rec.Shared, rec.ShareGroup, rec.Policy = true, true, string(policy.Append(nil))
		}
		shared = rec.Shared
		return true
	})
	if err == nil && !shared {
		return protocol.Errorf(protocol.CodeInvalidRequest, "subscription %s is exclusive", name)
	}
	return retriable(err)
}
