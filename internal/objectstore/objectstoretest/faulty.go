package objectstoretest

import (
	"context"

	"github.com/trunkline/trunkline/internal/objectstore"
)

// Call describes a call of a store.
type Call struct {
	// Method is Put, Create, Get, List or Delete.
	Method string
	Name   string
	// Bytes is the size of what Put or Create writes.
	Bytes int
}

// Writes reports whether the call changes the store.
func (c Call) Writes() bool { return c.Method != "Get" && c.Method != "List" }

// Faulty is one party's access to a store.
type Faulty struct {
	Store objectstore.Store
	// Intercept performs each call by running do. It may wait, fail without running it, or lose its answer. It may also
	// fail a write and run it later.
	Intercept func(ctx context.Context, c Call, do func() error) error
}

// Put implements [objectstore.Store].
func (f *Faulty) Put(ctx context.Context, name string, data []byte) error {
	return f.Intercept(ctx, Call{"Put", name, len(data)}, func() error { return f.Store.Put(ctx, name, data) })
}

// Create implements [objectstore.Store].
func (f *Faulty) Create(ctx context.Context, name string, data []byte) error {
	return f.Intercept(ctx, Call{"Create", name, len(data)}, func() error { return f.Store.Create(ctx, name, data) })
}

// Get implements [objectstore.Store].
func (f *Faulty) Get(ctx context.Context, name string, offset, length int64) (data []byte, err error) {
	err = f.Intercept(ctx, Call{Method: "Get", Name: name}, func() (err error) {
		data, err = f.Store.Get(ctx, name, offset, length)
		return err
	})
	return data, err
}

// List implements [objectstore.Store].
func (f *Faulty) List(ctx context.Context, dir, after string, limit int) (names []string, err error) {
	err = f.Intercept(ctx, Call{Method: "List", Name: dir}, func() (err error) {
		names, err = f.Store.List(ctx, dir, after, limit)
		return err
	})
	return names, err
}

// Delete implements [objectstore.Store].
func (f *Faulty) Delete(ctx context.Context, name string) error {
	return f.Intercept(ctx, Call{Method: "Delete", Name: name}, func() error { return f.Store.Delete(ctx, name) })
}
