package console

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// maxListedKey is how much of a key a list shows. The key's ID holds all of it.
const maxListedKey = 300

// keyIDs encodes keys for URLs. The admin port limits a request's header to 16 KiB, which the longest key would exceed
// if it were percent-encoded.
var keyIDs = base64.RawURLEncoding

// keyList is a page of keys in bytewise order.
type keyList struct {
	Keys []keyRow `json:"keys"`
	Next string   `json:"next"` // pass it as ?resume; empty on the last page
}

type keyRow struct {
	ID     string  `json:"id"`
	Key    *string `json:"key"` // null if it is not UTF-8
	RawKey []byte  `json:"key_base64,omitempty"`
	Cut    bool    `json:"cut"`
}

// keyValue is the latest value of a key, which is never truncated.
type keyValue struct {
	keyRow
	Value    *string         `json:"value"` // null if it is not UTF-8
	RawValue []byte          `json:"value_base64,omitempty"`
	Bytes    int             `json:"bytes"`
	Revision client.Revision `json:"revision"`
	Written  time.Time       `json:"written"`
	Expires  time.Time       `json:"expires,omitzero"`
	Session  bool            `json:"session"`
}

// objectList is a page of objects in the order of their names.
type objectList struct {
	Objects []objectRow `json:"objects"`
	Corrupt int         `json:"corrupt"` // objects omitted from this page because their descriptions are malformed
	Next    string      `json:"next"`
}

type objectRow struct {
	Name    string    `json:"name"`
	Bytes   int64     `json:"bytes"`
	SHA256  string    `json:"sha256"`
	Written time.Time `json:"written"`
	Expires time.Time `json:"expires,omitzero"`
}

// withBucket opens the request's topic as a bucket for the duration of the request. Opening starts no stream, and a
// handle that was kept would fail once the topic is deleted and created again.
func withBucket(serve func(context.Context, *client.Bucket, *http.Request) (any, error)) apiHandler {
	return func(ctx context.Context, s *pooledClient, r *http.Request) (out any, err error) {
		b, err := s.client.Bucket(ctx, r.PathValue("topic"))
		if err == nil {
			out, err = serve(ctx, b, r)
			_ = b.Close(context.WithoutCancel(ctx)) // nothing was written
		}
		switch {
		case errors.Is(err, client.ErrKeyNotFound):
			err = protocol.Errorf(protocol.CodeNotFound, "the key has no value: it was deleted, has expired, or was never written")
		case errors.Is(err, client.ErrNotBucket), errors.Is(err, client.ErrInvalidKey):
			err = badRequest{err}
		}
		return out, err
	}
}

// keyParam decodes a parameter that holds the ID of a key. It returns "" if the parameter is missing.
func keyParam(r *http.Request, name string) (string, error) {
	key, err := keyIDs.DecodeString(r.FormValue(name))
	if err != nil || len(key) > protocol.MaxKeyBytes {
		return "", badRequestf("%s: pass the value from the list unchanged", name)
	}
	return string(key), nil
}

func newKeyRow(key string, room int) keyRow {
	row := keyRow{ID: keyIDs.EncodeToString([]byte(key)), Cut: len(key) > room}
	row.Key, row.RawKey = textOrBytes([]byte(key), room)
	return row
}

func listKeys(ctx context.Context, b *client.Bucket, r *http.Request) (any, error) {
	from, err := keyParam(r, "resume")
	if err != nil {
		return nil, err
	}
	list := keyList{Keys: []keyRow{}}
	for key, err := range b.Keys(ctx, r.FormValue("prefix"), client.ListFrom(from)) {
		if err != nil {
			return nil, err
		}
		if len(list.Keys) == pageSize {
			list.Next = keyIDs.EncodeToString([]byte(key))
			break
		}
		list.Keys = append(list.Keys, newKeyRow(key, maxListedKey))
	}
	return list, nil
}

func showValue(ctx context.Context, b *client.Bucket, r *http.Request) (any, error) {
	key, err := keyParam(r, "id")
	if err != nil {
		return nil, err
	}
	if key == "" {
		key = r.FormValue("key")
	}
	e, err := b.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	v := keyValue{keyRow: newKeyRow(key, len(key)), Bytes: len(e.Value), Revision: e.Revision,
		Written: e.Time.UTC(), Expires: e.ExpiresAt.UTC(), Session: e.InSession}
	v.Value, v.RawValue = textOrBytes(e.Value, len(e.Value))
	return v, nil
}

func listObjects(ctx context.Context, b *client.Bucket, r *http.Request) (any, error) {
	from, err := keyParam(r, "resume")
	if err != nil {
		return nil, err
	}
	list := objectList{Objects: []objectRow{}}
	for o, err := range b.Objects(ctx, r.FormValue("prefix"), client.ListFrom(from)) {
		switch {
		case errors.Is(err, client.ErrObjectCorrupt):
			list.Corrupt++
		case err != nil:
			return nil, err
		case len(list.Objects) == pageSize:
			list.Next = keyIDs.EncodeToString([]byte(o.Name))
			return list, nil
		default:
			list.Objects = append(list.Objects, objectRow{o.Name, o.Size, hex.EncodeToString(o.SHA256[:]), o.Time.UTC(), o.ExpiresAt.UTC()})
		}
	}
	return list, nil
}
