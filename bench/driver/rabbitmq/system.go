package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// Close ends the clients first, for they would only try to reconnect.
func (s *system) Close(ctx context.Context) error {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.clients))
	s.mu.Unlock()
	var errs []error
	for _, c := range open {
		errs = append(errs, c.Close(ctx))
	}
	s.api.close()
	errs = append(errs, s.Down())
	if s.names != nil {
		errs = append(errs, s.names.Down(), s.tidy())
	}
	return errors.Join(errs...)
}

// tidy removes what the nodes stored.
func (s *system) tidy() error {
	var errs []error
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("remove the data of the nodes: %w", err)
	}
	for _, e := range entries {
		errs = append(errs, os.RemoveAll(filepath.Join(s.dir, e.Name())))
	}
	return errors.Join(errs...)
}

func (s *system) opened(c closer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients[c] = struct{}{}
}

func (s *system) closed(c closer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.clients, c)
}
