package report

import (
	"errors"
	"fmt"
	"slices"

	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/trunkline/trunkline/bench/report/drawing"
	"github.com/trunkline/trunkline/bench/results"
)

const (
	chartWidth  = 8.4 * vg.Inch
	chartHead   = vg.Length(52)  // title, note and margins
	chartNames  = vg.Length(125) // the width of a system's name, within chartLabels
	chartLabels = vg.Length(250)
	sectionHead = vg.Length(28) // a workload's titles and the gap below its bars
)

// Chart draws one SVG file with the rate and the processor time per record of every workload that measures a rate. Each workload of
// each file has its own section and scale, so only systems that ran in interleaved rounds stand side by side.
func Chart(files []*results.File) (string, error) {
	var all results.Comparison
	d := drawing.Drawing{Title: "Records per second, and processor time per record", Width: chartWidth, Height: chartHead}
	for _, f := range files {
		for _, b := range results.Compare(f).Blocks {
			b.Columns = slices.DeleteFunc(b.Columns, func(c results.Column) bool { return c.OK == 0 })
			if len(b.Columns) > 0 && b.Headline().Better == results.Higher {
				all.Blocks = append(all.Blocks, b)
				d.Height += sectionHeight(b)
			}
		}
	}
	if len(all.Blocks) == 0 {
		return "", errors.New("chart: the results hold no valid run that measures a rate")
	}
	d.Note = fmt.Sprintf("All brokers and clients share %d cores. Whiskers show the lowest and highest of several rounds.",
		files[0].Environment.Cores)
	d.Body = func(c draw.Canvas) error {
		for _, b := range all.Blocks {
			drawSection(c, b, looks(all))
			c.Max.Y -= sectionHeight(b)
		}
		return nil
	}
	return d.StandaloneSVG()
}

func sectionHeight(b results.Block) vg.Length {
	return sectionHead + vg.Length(len(b.Columns))*rowHeight
}

// roundsLabel says how many valid rounds the bars of a workload stand for. The number can differ between systems.
func roundsLabel(b results.Block) string {
	fewest, most := b.Columns[0].OK, b.Columns[0].OK
	for _, c := range b.Columns {
		fewest, most = min(fewest, c.OK), max(most, c.OK)
	}
	switch {
	case most == 1:
		return "one round"
	case fewest == most:
		return fmt.Sprintf("median of %d rounds", most)
	}
	return fmt.Sprintf("%d to %d rounds", fewest, most)
}

// drawSection draws one workload at the top of c. Each system's label says whether it fsyncs and encrypts.
func drawSection(c draw.Canvas, b results.Block, looks map[string]drawing.Look) {
	c.FillText(drawing.Letters(9, drawing.Ink, true), vg.Point{X: c.Min.X, Y: c.Max.Y - 12}, b.Workload)
	name, work := drawing.Letters(9, drawing.Ink, false), drawing.Letters(8, drawing.Muted, false)
	c.FillText(work, vg.Point{X: c.Min.X + chartNames, Y: c.Max.Y - 12}, roundsLabel(b))
	name.YAlign, work.YAlign = draw.YCenter, draw.YCenter
	left := c.Min.X + chartLabels
	for i, col := range b.Columns {
		c.FillText(name, vg.Point{X: c.Min.X, Y: rowY(c, i)}, col.Label)
		c.FillText(work, vg.Point{X: c.Min.X + chartNames, Y: rowY(c, i)}, col.Runs[0].About.Work())
	}
	rate := b.Headline()
	_, cpu := b.CPU()
	width := (c.Max.X - left) / 2
	for i, panel := range []barPanel{{rate.Key, b.NameOf(rate)}, {cpu.Key, "CPU per record, with clients"}} {
		c.Min.X, c.Max.X = left+vg.Length(i)*width, left+vg.Length(i+1)*width-12
		panel.bars(c, b.Columns, looks)
	}
}
