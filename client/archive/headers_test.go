package archive

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestImportRefusesHeadersThatWouldBeRenamed(t *testing.T) {
	fc := cluster(t)
	fc.CreateTopic("dead", 1)
	ctx, c, dir := within(t), connect(t, fc), filepath.Join(t.TempDir(), "x")
	_, err := c.Publish(ctx, "dead", client.Record{Headers: []client.Header{
		{Key: attr.OriginTopic, Value: []byte("jobs")}, {Key: attr.OriginReceiptTo, Value: []byte("done")},
		{Key: attr.FailedIn, Value: []byte("work")},
	}})
	require.NoError(t, err)
	_, err = Export(ctx, c, "dead", dir, ExportOptions{})
	require.NoError(t, err)
	fc.Govern(wire.Rule{Role: protocol.RoleManage, Topics: "copy*"}, wire.Rule{Role: protocol.RolePublish, Topics: "done"})
	c = connect(t, fc)
	const missing = "these rights: publish on jobs for trunkline-origin-topic"
	_, err = Import(ctx, c, dir, ImportOptions{Topic: "copy2"})
	require.ErrorIs(t, err, client.ErrForbidden)
	require.ErrorContains(t, err, missing+". ")
	_, err = Import(ctx, c, dir, ImportOptions{Topic: "done"})
	require.ErrorContains(t, err, `the role manage on "done"`)
	var warnings strings.Builder
	r, err := Import(ctx, c, dir, ImportOptions{Topic: "copy2", AllowRenamedHeaders: true, Warnings: &warnings})
	require.NoError(t, err)
	require.True(t, r.Created, "the refused import created nothing")
	require.Contains(t, warnings.String(), missing+"\n")
}
