package localcluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// load reads the state. c.mu is held, or nobody else has c.
func (c *Cluster) load() error {
	text, err := os.ReadFile(filepath.Join(c.dir, "cluster.json"))
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	var st state
	if err := json.Unmarshal(text, &st); err != nil {
		return fmt.Errorf("%s/cluster.json is damaged: %w", c.dir, err)
	}
	c.state = st
	return nil
}

// reload reads the state again.
func (c *Cluster) reload() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.load()
}

// save writes the whole state. The lock file is held.
func (c *Cluster) save() error {
	text, err := json.MarshalIndent(c.state, "", "  ")
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	tmp := filepath.Join(c.dir, "cluster.json.tmp")
	if err := os.WriteFile(tmp, append(text, '\n'), 0o600); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return os.Rename(tmp, filepath.Join(c.dir, "cluster.json"))
}

// change changes the state by fn and saves it, unless fn fails. Other processes may do so at the same time: the file is read again and
// replaced under the lock.
func (c *Cluster) change(fn func() error) error {
	return c.locked(func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if err := c.load(); err != nil {
			return err
		}
		if err := fn(); err != nil {
			return err
		}
		return c.save()
	})
}

// locked runs fn while nobody else creates, changes or removes the cluster in this directory or starts its brokers.
func (c *Cluster) locked(fn func() error) error {
	path := filepath.Join(c.dir, "lock")
	for {
		lock, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
			_ = lock.Close()
			return fmt.Errorf("cluster: lock: %w", err)
		}
		if isAt(lock, path) {
			defer lock.Close() // releases the lock
			return fn()
		}
		_ = lock.Close() // it was removed with the cluster that was here
	}
}

// isAt reports whether path still names the open file.
func isAt(f *os.File, path string) bool {
	opened, err := f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(opened, named)
}
