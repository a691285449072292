package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/spelling"
	"github.com/trunkline/trunkline/protocol"
)

// didYouMean names the one of several that somebody who mistyped it may have meant, "" if none is near.
func didYouMean(typed string, names []string) string {
	if near, ok := nearest(typed, names); ok {
		return fmt.Sprintf(": did you mean %s?", near)
	}
	return ""
}

// suggestOr ends a sentence about a name that is not there: with the one that may be meant, or else with the next step.
func suggestOr(typed string, names []string, step string) string {
	return cmp.Or(didYouMean(typed, names), "; "+step)
}

// nearest returns the name that is the fewest letters away, and no more than a third of what was typed.
func nearest(typed string, names []string) (near string, ok bool) {
	least := 1 + max(1, len(typed)/3)
	for _, name := range names {
		if d := spelling.Distance(strings.ToLower(typed), strings.ToLower(name)); d < least {
			near, ok, least = name, true, d
		}
	}
	return near, ok
}

// nearestPattern returns a pattern like the typed one that names at least one topic.
func nearestPattern(typed string, topics []string) (near string, ok bool) {
	begin, open := strings.CutSuffix(typed, "*")
	if !open {
		return nearest(typed, topics)
	}
	var begins []string
	for _, t := range topics { // as far as the same number of dots goes, else as many letters
		end := len(begin)
		if dots := strings.Count(begin, "."); dots > 0 && strings.HasSuffix(begin, ".") && strings.Count(t, ".") >= dots {
			end = nthDot(t, dots) + 1
		}
		begins = append(begins, t[:min(end, len(t))])
	}
	near, ok = nearest(begin, begins)
	return near + "*", ok
}

func nthDot(text string, n int) int {
	at := -1
	for range n {
		at += 1 + strings.IndexByte(text[at+1:], '.')
	}
	return at
}

// matchesAnyTopic reports whether a pattern names one of the topics.
func matchesAnyTopic(pattern string, topics []string) bool {
	return slices.ContainsFunc(topics, func(t string) bool { return protocol.MatchesPattern(pattern, t) })
}
