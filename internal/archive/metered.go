package archive

import (
	"context"

	"github.com/trunkline/trunkline/internal/objectstore"
)

// Metered returns the same archive, but reports the size of each object other than a cut that is stored through it.
func (a *Archive) Metered(uploaded func(bytes int)) *Archive {
	metered := *a
	metered.store = meteredStore{a.store, uploaded}
	return &metered
}

type meteredStore struct {
	objectstore.Store
	uploaded func(bytes int)
}

func (s meteredStore) Put(ctx context.Context, name string, data []byte) error {
	err := s.Store.Put(ctx, name, data)
	if err == nil {
		s.uploaded(len(data))
	}
	return err
}
