package console

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/protocol"
)

// bucketFixture is a console, and a client that writes to its compacted topic "b".
type bucketFixture struct {
	testUser
	broker *clienttest.Broker
	client *client.Client
	bucket *client.Bucket
}

func openBucket(t *testing.T, partitions int) bucketFixture {
	f := bucketFixture{broker: clienttest.New(t)}
	f.testUser, f.client = openOn(t, f.broker, Config{Trusted: true}), f.broker.Connect(t)
	f.header.Set("Authorization", "Bearer secret")
	require.Equal(t, 200, f.ask("POST", "/api/v1/topics", fmt.Sprintf(`{"name":"b","compacted":true,"partitions":%d}`, partitions), nil))
	var err error
	f.bucket, err = f.client.Bucket(t.Context(), "b")
	require.NoError(t, err)
	return f
}

func (f bucketFixture) put(key, value string, opts ...client.WriteOption) client.Revision {
	revision, err := f.bucket.Put(f.t.Context(), key, []byte(value), opts...)
	require.NoError(f.t, err)
	return revision
}

func (f bucketFixture) putObject(name, content string) {
	_, err := f.bucket.PutObject(f.t.Context(), name, strings.NewReader(content))
	require.NoError(f.t, err)
}

// fetch returns the successful response to a request under /api/v1/topics/.
func fetch[T any](f bucketFixture, path string) (out T) {
	f.t.Helper()
	require.Equal(f.t, 200, f.ask("GET", "/api/v1/topics/"+path, "", &out), path)
	return out
}

func TestCompactedTopicSettings(t *testing.T) {
	f := openBucket(t, 2)
	for _, key := range []string{"a", "a", "a", "b"} {
		f.put(key, "value")
	}
	require.Equal(t, 200, f.ask("PATCH", "/api/v1/topics/b", `{"compaction_lag_ms":5000,"tombstone_retention_ms":60000}`, nil))
	topic := fetch[topicView](f, "b")
	require.True(t, topic.Compacted)
	require.EqualValues(t, 2, topic.Keys)
	require.EqualValues(t, 2, topic.Parts[0].Keys+topic.Parts[1].Keys)
	require.Positive(t, topic.KeyBytes)
	require.Zero(t, topic.Records, "offsets are not records")
	require.EqualValues(t, 5000, topic.CompactionLagMS)
	require.EqualValues(t, 60000, topic.TombstoneRetentionMS)
	require.Equal(t, 400, f.ask("PATCH", "/api/v1/topics/b", `{"compacted":false}`, nil))
}

func TestKeysArePaged(t *testing.T) {
	f := openBucket(t, 3)
	var want []string
	for i := range 2*pageSize + 1 {
		want = append(want, fmt.Sprintf("user/%03d", i))
		f.put(want[i], "")
	}
	f.put("other", "")
	f.putObject("user/photo", "not a key")
	var got []string
	for resume, pages := "", 0; pages == 0 || resume != ""; pages++ {
		require.Less(t, pages, 3)
		list := fetch[keyList](f, "b/keys?prefix=user/&resume="+resume)
		for _, k := range list.Keys {
			got = append(got, *k.Key)
		}
		resume = list.Next
	}
	require.Equal(t, want, got)
	require.Equal(t, "other", *fetch[keyList](f, "b/keys").Keys[0].Key)

	require.Equal(t, 200, f.ask("POST", "/api/v1/topics", `{"name":"plain"}`, nil))
	for path, status := range map[string]int{
		"b/keys?resume=!": 400, "b/objects?resume=!": 400, "b/value?id=!": 400, "b/value": 400, "b/value?key=none": 404,
		"b/keys?prefix=" + strings.Repeat("x", protocol.MaxKeyBytes+1): 400, "plain/keys": 400, "none/keys": 404,
	} {
		require.Equal(t, status, f.ask("GET", "/api/v1/topics/"+path, "", nil), "%.40s", path)
	}
}

func TestValueOfAKey(t *testing.T) {
	f := openBucket(t, 1)
	session, err := f.bucket.NewSession()
	require.NoError(t, err)
	f.put("bound", "", client.WithSession(session))
	revision := f.put("a/../<b>?", "text", client.WithTTL(time.Hour))
	long, large := bytes.Repeat([]byte{0xff}, protocol.MaxKeyBytes), bytes.Repeat([]byte{0xfe}, 2*maxShown)
	f.put(string(long), string(large))

	v := fetch[keyValue](f, "b/value?key="+url.QueryEscape("a/../<b>?"))
	require.Equal(t, "text", *v.Value)
	require.Equal(t, revision, v.Revision)
	require.Equal(t, time.Hour, v.Expires.Sub(v.Written))
	require.False(t, v.Session)

	v = fetch[keyValue](f, "b/value?key=bound")
	require.Equal(t, new(""), v.Value)
	require.True(t, v.Session)
	require.Zero(t, v.Expires)

	listed := fetch[keyList](f, "b/keys?prefix=%FF").Keys[0]
	require.True(t, listed.Cut)
	require.Equal(t, long[:maxListedKey], listed.RawKey)
	v = fetch[keyValue](f, "b/value?id="+listed.ID)
	require.Equal(t, long, v.RawKey)
	require.Equal(t, large, v.RawValue)
}

func TestObjectsArePaged(t *testing.T) {
	f := openBucket(t, 2)
	for i := range pageSize + 1 {
		f.putObject(fmt.Sprintf("logs/%02d", i), "content")
	}
	f.putObject("other", "")
	_, err := f.client.Publish(t.Context(), "b", client.Record{Key: []byte("$object/logs/malformed"), Value: []byte("?")})
	require.NoError(t, err)
	first := fetch[objectList](f, "b/objects?prefix=logs/")
	require.Len(t, first.Objects, pageSize)
	last := fetch[objectList](f, "b/objects?prefix=logs/&resume="+first.Next)
	require.Len(t, last.Objects, 1)
	o := last.Objects[0]
	require.NotZero(t, o.Written)
	require.Equal(t, objectList{Corrupt: 1, Objects: []objectRow{
		{Name: "logs/50", Bytes: 7, SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte("content"))), Written: o.Written},
	}}, last)
}

// TestBrowsingAcrossHoles pages through many keys, a long hole, an empty value and a tombstone.
func TestBrowsingAcrossHoles(t *testing.T) {
	f := openBucket(t, 1)
	const keys, hole = 380, 60
	var want []protocol.Offset
	for i := range keys {
		want = append(want, protocol.Offset(f.put(fmt.Sprint("k", i), "")-1))
	}
	for range hole {
		f.put("hot", "x")
	}
	require.NoError(t, f.bucket.Delete(t.Context(), "hot"))
	want = append(want, keys+hole)
	f.broker.Compact(t, "b")

	for _, from := range []string{"start", "end"} {
		var got []protocol.Offset
		for resume, pages := "", 0; pages == 0 || resume != ""; pages++ {
			require.Less(t, pages, keys)
			page := fetch[records](f, "b/records?limit=6&from="+from+"&resume="+resume)
			require.Less(t, page.Looked, 300, "a window that spans the hole must not read all the keys before it")
			for _, r := range page.Records {
				require.Equal(t, *r.Key == "hot", r.Deleted)
				got = append(got, r.Offset)
			}
			resume = page.Next
		}
		if from == "end" {
			slices.Reverse(got)
		}
		require.Equal(t, want, got, from)
	}
	require.True(t, fetch[records](f, "b/records?from=400").Records[0].Deleted)
}

func TestRightsLimitedToAKeyPrefix(t *testing.T) {
	f := openBucket(t, 1)
	ctx, admin := t.Context(), f.client.Admin()
	require.Equal(t, 200, f.ask("POST", "/api/v1/topics", `{"name":"plain"}`, nil))
	for _, key := range []string{"bob/1", "me/1", "zoe/1"} {
		f.put(key, "value")
		f.putObject(key, "content")
		_, err := f.client.Publish(ctx, "plain", client.Record{Key: []byte(key), Value: []byte{}})
		require.NoError(t, err)
	}
	require.Equal(t, 200, f.ask("POST", "/api/v1/identities", `{"name":"me"}`, nil)) // the fake's name for every client
	_, err := admin.ChangeIdentity(ctx, "me", client.IdentityChange{Grant: []client.Rule{{Role: protocol.RoleConsume, Topics: "*", KeyPrefix: "me/"}}})
	require.NoError(t, err)
	require.NoError(t, admin.SwitchAccess(ctx, true, false))

	keys := fetch[keyList](f, "b/keys").Keys
	require.Equal(t, []keyRow{newKeyRow("me/1", maxListedKey)}, keys)
	require.Equal(t, "value", *fetch[keyValue](f, "b/value?id="+keys[0].ID).Value)
	objects := fetch[objectList](f, "b/objects").Objects
	require.Len(t, objects, 1)
	require.Equal(t, "me/1", objects[0].Name)
	for path, want := range map[string]int{"b/records": 3, "plain/records": 1} { // an object has a chunk and a description
		found := fetch[records](f, path).Records
		require.Len(t, found, want, path)
		for _, r := range found {
			require.Contains(t, *r.Key, "me/1")
		}
	}
	for _, path := range []string{"b/value?key=bob/1", "b/keys?prefix=bob/", "b/objects?prefix=bob/"} {
		require.Equal(t, 403, f.ask("GET", "/api/v1/topics/"+path, "", nil), path)
	}
}
