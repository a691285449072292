package archive

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxMissingRights bounds the rights that a refusal lists.
const maxMissingRights = 10

// checkHeaders refuses an import in which brokers would rename headers, unless the options allow that. It reads the
// export only for an importer whose headers brokers inspect.
func checkHeaders(ctx context.Context, a *client.Admin, m *Manifest, dir string, o ImportOptions) error {
	inspected, err := headersInspected(ctx, a)
	if err != nil || !inspected {
		return err
	}
	check := headerCheck{admin: a, seen: map[[2]string]bool{}}
	for i := range m.Partitions {
		if err := m.eachBatch(dir, &m.Partitions[i], func(b []byte) error { return check.batch(ctx, b) }); err != nil {
			return err
		}
	}
	if len(check.missing) == 0 {
		return nil
	}
	problem := "brokers remove headers or rename them to trunkline-refused-*, which disables the resends, replies or receipts that " +
		"need them, because the importer lacks these rights: " + strings.Join(check.missing, "; ")
	if !o.AllowRenamedHeaders {
		return protocol.Errorf(protocol.CodeForbidden,
			"%s. Get the rights, import as an administrator, or pass --allow-renamed-headers", problem)
	}
	o.warn("%s", problem)
	return nil
}

// headersInspected reports whether brokers check the client's headers.
func headersInspected(ctx context.Context, a *client.Admin) (bool, error) {
	admin, err := a.ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleAdminister})
	return err == nil && admin.On && !admin.Allowed, err
}

// headerCheck collects the rights that the importer lacks for the headers of an export.
type headerCheck struct {
	admin   *client.Admin
	seen    map[[2]string]bool // header and topic
	missing []string
}

func (c *headerCheck) batch(ctx context.Context, b []byte) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil || !it.Contains(attr.Prefix) {
		return err
	}
	for r, ok := it.Next(); ok && len(c.missing) < maxMissingRights; r, ok = it.Next() {
		for _, h := range r.Headers {
			if err := c.header(ctx, h); err != nil {
				return err
			}
		}
	}
	return it.Err()
}

func (c *headerCheck) header(ctx context.Context, h batch.HeaderField) error {
	roles, topic := attr.RolesFor(h.Key), string(h.Value)
	if len(roles) == 0 {
		return nil
	}
	// A header that names no topic has no effect to lose.
	if c.seen[[2]string{h.Key, topic}] || !protocol.ValidName(topic) {
		return nil
	}
	c.seen[[2]string{h.Key, topic}] = true
	for _, role := range roles {
		if answer, err := c.admin.ExplainAccess(ctx, "", client.Rule{Role: role, Topics: topic}); err != nil || answer.Allowed {
			return err
		}
	}
	c.missing = append(c.missing, fmt.Sprintf("%s on %s for %s", roles[0], topic, h.Key))
	return nil
}
