package console

import (
	"context"
	"net/http"
)

// listQuarters tells what happened in the last day.
func listQuarters(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	quarters, err := s.client.Admin().Quarters(ctx)
	return map[string]any{"quarters": quarters}, err
}
