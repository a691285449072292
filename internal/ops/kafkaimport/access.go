package kafkaimport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol/wire"
)

// users holds what the source knows of each identity.
type users map[string]*client.IdentityChange

func (u users) get(name string) *client.IdentityChange {
	if u[name] == nil {
		u[name] = &client.IdentityChange{}
	}
	return u[name]
}

// copyAccess adds the source's users, ACLs and quotas to the target, and reports what it cannot translate. It removes nothing.
func (im *Importer) copyAccess(ctx context.Context, dryRun bool) error {
	if im.o.SkipAccess {
		return nil
	}
	all := users{}
	if err := errors.Join(im.readACLs(ctx, all), im.readQuotas(ctx, all), im.readScramUsers(ctx, all)); err != nil {
		return fmt.Errorf("read Kafka's ACLs, quotas and users, which --skip-access leaves out: %w", err)
	}
	return im.addUsers(ctx, all, dryRun)
}

// addUsers changes only the identities that cannot log in yet. The others are managed here: their rights may have been
// revoked since the last start, or they may only share their name with a user of Kafka.
func (im *Importer) addUsers(ctx context.Context, all users, dryRun bool) error {
	a := im.target.Admin()
	existing, err := a.Access(ctx)
	if err != nil {
		return err
	}
	var withoutLogin []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		change := all[name]
		i := slices.IndexFunc(existing.Identities, func(id client.Identity) bool { return id.Name == name })
		if i >= 0 && len(existing.Identities[i].Credentials) > 0 {
			im.printf("user %s can already log in here, so its rights and quota are not changed", name)
			for _, rule := range change.Grant {
				if !slices.Contains(existing.Identities[i].Rules, rule) {
					im.printf("warning: user %s has this right only in Kafka: %v %s", name, rule.Role, rule.Topics)
				}
			}
			continue
		}
		change.Create, change.DryRun = i < 0, dryRun
		if _, err := a.ChangeIdentity(ctx, name, *change); isFatal(err) && !errors.Is(err, client.ErrForbidden) {
			im.printf("warning: user %s is not copied: %v", name, err)
			continue
		} else if err != nil {
			return err
		}
		text := phrase.Plural(len(change.Grant), "ACL")
		if change.Quota != nil {
			text += " and a quota"
		}
		if i >= 0 {
			text += ", for the identity that exists"
		}
		im.printf("user %s: %s", name, text)
		withoutLogin = append(withoutLogin, name)
	}
	if len(withoutLogin) > 0 {
		im.printf("These users need a password (`trunkline access set-password`) or another credential: %s", strings.Join(withoutLogin, " "))
	}
	if len(all) > 0 && !existing.On {
		im.printf("warning: access control is off here, so no ACL applies until `trunkline access on`")
	}
	return nil
}

func (im *Importer) readACLs(ctx context.Context, all users) error {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, im.kafka)
	if err != nil || resp.ErrorCode == kerr.SecurityDisabled.Code {
		return err
	}
	var acls []kafkaaccess.ACL
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			acls = append(acls, kafkaaccess.ACL{
				Principal: a.Principal, Host: a.Host, Operation: kafkaaccess.Operation(a.Operation), Permission: kafkaaccess.Permission(a.PermissionType),
				Resource: kafkaaccess.Resource(r.ResourceType), Name: r.ResourceName, Pattern: kafkaaccess.Pattern(r.ResourcePatternType),
			})
		}
	}
	for i, t := range kafkaaccess.Translate(acls) {
		if t.Err != nil {
			im.printf("warning: the ACL %v is not copied: %v", acls[i], t.Err)
			continue
		}
		user := all.get(t.Identity)
		user.Grant = append(user.Grant, client.Rule(t.Rule))
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (im *Importer) readQuotas(ctx context.Context, all users) error {
	quotas, err := im.kafkaAdmin.DescribeClientQuotas(ctx, false, nil)
	for _, q := range quotas {
		var entity []kafkaaccess.Entity
		for _, e := range q.Entity {
			entity = append(entity, kafkaaccess.Entity{Type: e.Type, Name: e.Name})
		}
		var change wire.QuotaChange
		for _, v := range q.Values {
			name, err := kafkaaccess.QuotaIdentity(entity)
			if err == nil {
				err = kafkaaccess.SetQuota(&change, v.Key, v.Value)
			}
			if err != nil {
				im.printf("warning: the quota %s of %v is not copied: %v", v.Key, q.Entity, err)
				continue
			}
			all.get(name).Quota = new(client.QuotaChange(change))
		}
	}
	return err
}

func (im *Importer) readScramUsers(ctx context.Context, all users) error {
	described, err := im.kafkaAdmin.DescribeUserSCRAMs(ctx)
	for _, u := range described.Sorted() {
		if name, err := kafkaaccess.Identity(u.User); err != nil {
			im.printf("warning: user %q is not copied: %v", u.User, err)
		} else {
			all.get(name)
		}
	}
	return err
}
