package differential

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Generator collects the random steps of one seed.
type Generator struct {
	*rand.Rand
	Sequence Sequence
}

// NewGenerator returns a generator whose choices depend only on the seed.
func NewGenerator(seed uint64) Generator { return Generator{Rand: rand.New(rand.NewPCG(seed, 0))} }

// Add appends a step. It ignores empty words.
func (g *Generator) Add(words ...string) {
	g.Sequence = append(g.Sequence, strings.Fields(strings.Join(words, " ")))
}

// OneOf returns one of the choices.
func (g *Generator) OneOf(choices ...string) string { return choices[g.IntN(len(choices))] }

// Chance returns true with a probability.
func (g *Generator) Chance(percent int) bool { return g.IntN(100) < percent }

// Maybe returns one of the choices with a probability, and otherwise nothing.
func (g *Generator) Maybe(percent int, choices ...string) string {
	if g.Chance(percent) {
		return g.OneOf(choices...)
	}
	return ""
}

// Number returns an argument with a value in a range.
func (g *Generator) Number(name string, lowest, highest int) string {
	return fmt.Sprintf("%s=%d", name, lowest+g.IntN(highest-lowest+1))
}
