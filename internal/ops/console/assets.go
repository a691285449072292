package console

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"time"
)

// assets are the files of the pages. Every path that is no file is the application, which shows the page of that path.
type assets struct{ files map[string]asset }

type asset struct {
	text []byte
	tag  string
}

func newAssets(pages fs.FS) *assets {
	a := &assets{files: map[string]asset{}}
	err := fs.WalkDir(pages, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(pages, name)
		sum := sha256.Sum256(text)
		a.files["/"+name] = asset{text, `"` + hex.EncodeToString(sum[:12]) + `"`}
		return err
	})
	if err != nil {
		panic(err) // the files are embedded
	}
	return a
}

// ServeHTTP implements http.Handler.
func (a *assets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}
	name := r.URL.Path
	f, found := a.files[name]
	if !found {
		if path.Ext(name) != "" && path.Dir(name) == "/" {
			http.NotFound(w, r)
			return
		}
		name, f = "/index.html", a.files["/index.html"]
	}
	w.Header().Set("Etag", f.tag)
	w.Header().Set("Cache-Control", "no-cache") // it is asked for again, and has not changed
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(f.text))
}
