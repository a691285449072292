package drawing

import (
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"io"
	"os"
	"path/filepath"
)

//go:embed parts.html
var parts string

// Page writes a page of data. Its text may use the templates "style", for its head, "figure", of a Figure, and "script", at its end, which
// gives every figure a button. The functions are for the text; nil: none.
func Page(w io.Writer, text string, functions template.FuncMap, data any) error {
	t, err := template.New("page").Funcs(functions).Parse(parts)
	if err != nil {
		return err
	}
	if t, err = t.Parse(text); err != nil {
		return err
	}
	return t.Execute(w, data)
}

// Save creates a file and has content write it.
func Save(path string, content func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	return errors.Join(content(f), f.Close())
}

// Figure is a plot as a page shows it.
type Figure struct {
	Slug, Title string
	SVG         template.HTML
}

// Figures draws plots for a page.
func Figures(all []Drawing) ([]Figure, error) {
	var figures []Figure
	for i := range all {
		svg, err := all[i].SVG()
		if err != nil {
			return nil, fmt.Errorf("plot %s: %w", all[i].Slug, err)
		}
		// The canvas escapes every text that it draws.
		figures = append(figures, Figure{Slug: all[i].Slug, Title: all[i].Title, SVG: template.HTML(svg)})
	}
	return figures, nil
}

// PNGs writes plots into dir, which it makes if need be, and returns their paths.
func PNGs(dir string, all []Drawing) ([]string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("export plots: %w", err)
	}
	var paths []string
	for _, d := range all {
		data, err := d.PNG()
		if err != nil {
			return paths, fmt.Errorf("plot %s: %w", d.Slug, err)
		}
		path := filepath.Join(dir, d.Slug+".png")
		if err := os.WriteFile(path, data, 0o644); err != nil {
			return paths, fmt.Errorf("export plots: %w", err)
		}
		paths = append(paths, path)
	}
	return paths, nil
}
