package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/trunkline/trunkline/client"
)

// store serves the objects of a bucket over HTTP. It has no state, so any number of processes can serve one bucket.
type store struct{ bucket *client.Bucket }

func (s store) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /files", handler(s.list))
	mux.Handle("PUT /files/{name...}", handler(s.put))
	mux.Handle("GET /files/{name...}", handler(s.get))
	mux.Handle("DELETE /files/{name...}", handler(s.delete))
	return mux
}

// put streams the request to the brokers. The file appears, or replaces its old version, only when it is complete. An
// upload that is interrupted leaves nothing behind.
func (s store) put(w http.ResponseWriter, r *http.Request) error {
	metadata := map[string]string{"type": r.Header.Get("Content-Type")}
	info, err := s.bucket.PutObject(r.Context(), r.PathValue("name"), r.Body, client.WithObjectMetadata(metadata))
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag(*info))
	w.WriteHeader(http.StatusCreated)
	return nil
}

// get leaves ranges and conditional requests to package http, because the object's reader can seek.
func (s store) get(w http.ResponseWriter, r *http.Request) error {
	object, err := s.bucket.GetObject(r.Context(), r.PathValue("name"))
	if err != nil {
		return err
	}
	defer object.Close()
	info := object.Info()
	w.Header().Set("ETag", etag(info))
	w.Header().Set("Content-Type", cmp.Or(info.Metadata["type"], "application/octet-stream"))
	w.Header().Set("Content-Security-Policy", "sandbox") // a browser must not run scripts that somebody has uploaded
	http.ServeContent(w, r, info.Name, info.Time, object)
	return nil
}

// list prints the size and name of each file whose name begins with the parameter "prefix".
func (s store) list(w http.ResponseWriter, r *http.Request) error {
	var lines []byte
	for info, err := range s.bucket.Objects(r.Context(), r.FormValue("prefix")) {
		if err != nil {
			return err
		}
		lines = fmt.Appendf(lines, "%d %q\n", info.Size, info.Name)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, err := w.Write(lines)
	return err
}

// delete removes a file. The brokers free its disk space shortly afterwards.
func (s store) delete(_ http.ResponseWriter, r *http.Request) error {
	return s.bucket.DeleteObject(r.Context(), r.PathValue("name"))
}

func etag(info client.ObjectInfo) string { return fmt.Sprintf(`"%x"`, info.SHA256) }

// handler translates errors into HTTP status codes.
type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch err := h(w, r); {
	case errors.Is(err, client.ErrObjectNotFound):
		http.Error(w, err.Error(), http.StatusNotFound)
	case errors.Is(err, client.ErrInvalidObject):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, client.ErrLimitExceeded):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
