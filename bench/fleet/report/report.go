// Package report makes of what package fleet measured a page that needs nothing but itself, and its plots as pictures. It decides
// nothing and is not shared between goroutines.
package report

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/trunkline/trunkline/bench/fleet"
	"github.com/trunkline/trunkline/bench/report/drawing"
)

//go:embed page.html
var pageText string

// page is what the template shows.
type page struct {
	*fleet.Result
	Sections []section
}

type section struct {
	fleet.Table
	Broken  []string
	Figures []drawing.Figure
}

// HTML writes the page.
func HTML(w io.Writer, r *fleet.Result) error {
	p := page{Result: r}
	for _, t := range r.Tables() {
		figures, err := drawing.Figures(plots(r, t))
		if err != nil {
			return fmt.Errorf("fleet report: %w", err)
		}
		p.Sections = append(p.Sections, section{Table: t, Broken: broken(r, t.Scenario), Figures: figures})
	}
	color := func(system string) template.CSS {
		return template.CSS(drawing.Hex(look(r, system).Color)) //nolint:gosec // six hexadecimal digits
	}
	if err := drawing.Page(w, pageText, template.FuncMap{"color": color}, p); err != nil {
		return fmt.Errorf("fleet report: %w", err)
	}
	return nil
}

// broken says which promises were broken in a scenario.
func broken(r *fleet.Result, scenario string) []string {
	var all []string
	for _, run := range r.Runs {
		if run.Scenario == scenario && !run.OK() {
			all = append(all, fmt.Sprintf("%s, round %d: %s", run.System, run.Round, strings.Join(run.Violations(), "; ")))
		}
	}
	return all
}

// Leave writes fleet.html and the plots, below plots/, into dir, and returns the paths.
func Leave(dir string, r *fleet.Result) ([]string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("fleet report: %w", err)
	}
	page := filepath.Join(dir, "fleet.html")
	if err := drawing.Save(page, func(w io.Writer) error { return HTML(w, r) }); err != nil {
		return nil, err
	}
	var all []drawing.Drawing
	for _, t := range r.Tables() {
		all = append(all, plots(r, t)...)
	}
	paths, err := drawing.PNGs(filepath.Join(dir, "plots"), all)
	return append([]string{page}, paths...), err
}
