package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing/iotest"
	"time"
)

var errUnplugged = errors.New("the cable was unplugged")

// demo sends requests to the store, and checks every response.
func demo(ctx context.Context, routes http.Handler) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	server := httptest.NewServer(routes)
	defer server.Close()
	film := make([]byte, 24<<20)
	rand.Read(film)
	name := "film-" + rand.Text()
	file, list := server.URL+"/files/"+name, server.URL+"/files?prefix="+name
	half := func() io.Reader { return bytes.NewReader(film[:len(film)/2]) }
	upload := io.MultiReader(half(), announce("half of the film is uploaded"), bytes.NewReader(film[len(film)/2:]))
	for _, s := range []step{
		{what: "upload 24 MiB", method: "PUT", url: file, body: upload, status: 201},
		{what: "list", method: "GET", url: list, status: 200, want: fmt.Appendf(nil, "%d %q\n", len(film), name)},
		{what: "download a range", method: "GET", url: file, ranges: "bytes=1000000-1999999", status: 206, want: film[1e6:2e6]},
		{what: "interrupt a replacement", method: "PUT", url: file, body: io.MultiReader(half(), iotest.ErrReader(errUnplugged))},
		{what: "download the intact film", method: "GET", url: file, status: 200, want: film},
		{what: "replace", method: "PUT", url: file, body: strings.NewReader("The End"), status: 201},
		{what: "download the new version", method: "GET", url: file, status: 200, want: []byte("The End")},
		{what: "delete", method: "DELETE", url: file, status: 200},
		{what: "download the deleted file", method: "GET", url: file, status: 404},
		{what: "list", method: "GET", url: list, status: 200},
	} {
		result, err := s.run(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", s.what, err)
		}
		fmt.Printf("%s: %s\n", s.what, result)
	}
	fmt.Println("ok: every download matched the last complete upload")
	return nil
}

// step is a request and the response that it must get.
type step struct {
	what, method, url, ranges string
	body                      io.Reader
	status                    int
	want                      []byte
}

func (s *step) run(ctx context.Context) (string, error) {
	r, err := http.NewRequestWithContext(ctx, s.method, s.url, s.body)
	if err != nil {
		return "", err
	}
	r.Header.Set("Range", s.ranges)
	resp, err := http.DefaultClient.Do(r)
	if errors.Is(err, errUnplugged) {
		return errUnplugged.Error(), nil
	}
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != s.status || s.status < 400 && !bytes.Equal(got, s.want)) {
		err = fmt.Errorf("unexpected response: %s, %d bytes: %.200q", resp.Status, len(got), got)
	}
	return fmt.Sprintf("%s, %d bytes", resp.Status, len(got)), err
}

// announce is an empty reader that prints its text when it is reached.
type announce string

func (a announce) Read([]byte) (int, error) {
	fmt.Println(a)
	return 0, io.EOF
}
