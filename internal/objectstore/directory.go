package objectstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// maxFileCalls bounds the threads that an unresponsive network file system can block.
	maxFileCalls = 16
	// tempDir holds files until they are complete. Those that a crash leaves are removed after abandonedAfter.
	tempDir        = ".tmp"
	abandonedAfter = 24 * time.Hour
)

// directory stores each object as a file.
type directory struct {
	root  string
	calls chan struct{}
}

func newDirectory(root string) *directory {
	return &directory{root: root, calls: make(chan struct{}, maxFileCalls)}
}

// call runs f with the path of name. File operations cannot be interrupted, so call abandons f when ctx ends.
func call[T any](ctx context.Context, d *directory, name string, f func(path string) (T, error)) (none T, _ error) {
	if !filepath.IsLocal(name) {
		return none, fmt.Errorf("%q is not a valid object name", name)
	}
	if ctx.Err() != nil {
		return none, context.Cause(ctx)
	}
	select {
	case d.calls <- struct{}{}:
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = f(filepath.Join(d.root, name))
		<-d.calls
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

func (d *directory) Put(ctx context.Context, name string, data []byte) error {
	_, err := call(ctx, d, name, func(path string) (struct{}, error) { return struct{}{}, d.write(ctx, path, data, os.Rename) })
	return err
}

func (d *directory) Create(ctx context.Context, name string, data []byte) error {
	_, err := call(ctx, d, name, func(path string) (struct{}, error) { return struct{}{}, d.write(ctx, path, data, os.Link) })
	if errors.Is(err, fs.ErrExist) {
		return ErrExists
	}
	return err
}

func (d *directory) write(ctx context.Context, path string, data []byte, publish func(temp, path string) error) error {
	temp := filepath.Join(d.root, tempDir, rand.Text())
	if err := makeDir(filepath.Dir(temp)); err != nil {
		return err
	}
	if err := checkSpace(d.root, len(data)); err != nil {
		return err
	}
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp) }() // a rename has removed it already
	inheritOwner(temp)
	ReportProgress(ctx, len(data)) // a network file system buffers all of it, and shows no progress until Sync returns
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close(), makeDir(filepath.Dir(path))); err != nil {
		return err
	}
	if err := publish(temp, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// makeDir creates a directory and its parents durably.
func makeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(dir) == dir {
		return err
	}
	if err := makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err == nil {
		inheritOwner(dir)
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(filepath.Dir(dir))
}

func (d *directory) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	data, err := call(ctx, d, name, func(path string) ([]byte, error) {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		size := length
		if size == 0 {
			info, err := f.Stat()
			if err != nil {
				return nil, err
			}
			size = info.Size()
		}
		data := make([]byte, size)
		n, err := io.ReadFull(progressReader{ctx, io.NopCloser(io.NewSectionReader(f, offset, size))}, data)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = nil
		}
		return data[:n], err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotFound
	}
	return data, err
}

func (d *directory) List(ctx context.Context, dir, after string, limit int) ([]string, error) {
	return call(ctx, d, dir, func(string) ([]string, error) { return d.appendNames(nil, dir, after, limit) })
}

func (d *directory) appendNames(names []string, dir, after string, limit int) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(d.root, dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	children := make([]string, len(entries))
	for i, e := range entries {
		if children[i] = dir + e.Name(); e.IsDir() {
			children[i] += "/"
		}
	}
	slices.Sort(children)
	for _, child := range children {
		switch {
		case len(names) == limit:
			return names, nil
		case strings.HasSuffix(child, "/") && (child > after || strings.HasPrefix(after, child)):
			if names, err = d.appendNames(names, child, after, limit); err != nil {
				return nil, err
			}
		case child > after:
			names = append(names, child)
		}
	}
	return names, nil
}

func (d *directory) Delete(ctx context.Context, name string) error {
	_, err := call(ctx, d, name, func(path string) (struct{}, error) {
		err := os.Remove(path)
		if dir := filepath.Dir(path); dir != d.root && os.Remove(dir) == nil { // it was empty
			d.removeAbandoned()
		}
		return struct{}{}, err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return err
}

// removeAbandoned ignores errors, because a later call tries again.
func (d *directory) removeAbandoned() {
	entries, _ := os.ReadDir(filepath.Join(d.root, tempDir))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(filepath.Join(d.root, tempDir, e.Name()))
		}
	}
}
