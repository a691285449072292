package client

import "context"

// The bounds on one transaction of DeletePrefix.
const (
	maxDeleteKeys  = 10_000
	maxDeleteBytes = 4 << 20
)

// DeletePrefix deletes the keys that begin with prefix, and returns their number. An empty prefix means all keys, but
// objects stay. It needs the rights to read and to write the keys.
//
// It lists the keys and deletes them in a transaction, so they go together, but a key that is created during the call may
// remain. More than 10,000 keys, or 4 MiB of them, take several transactions, in the order of the keys. An error is one of
// [Client.Transact], and the call can then be repeated.
func (b *Bucket) DeletePrefix(ctx context.Context, prefix string) (deleted int, err error) {
	var keys []string
	size := 0
	commit := func() error {
		err := b.c.Transact(ctx, func(t *Transaction) error {
			for _, key := range keys {
				if err := t.Delete(b, key); err != nil {
					return err
				}
			}
			return nil
		})
		if err == nil {
			deleted, keys, size = deleted+len(keys), keys[:0], 0
		}
		return err
	}
	for key, err := range b.Keys(ctx, prefix, WithConsistency(Linearizable)) {
		if err == nil && (len(keys) == maxDeleteKeys || size+len(key) > maxDeleteBytes) {
			err = commit()
		}
		if err != nil {
			return deleted, err
		}
		if checkKey(key) == nil { // a producer may have written a reserved key
			keys, size = append(keys, key), size+len(key)
		}
	}
	err = commit()
	return deleted, err
}
