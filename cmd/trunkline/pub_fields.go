package main

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/xslices"
)

var (
	usualSeparators = []string{";", ",", "\t", "|"}
	decimalComma    = regexp.MustCompile(`\d+,\d+`)
)

// checkSeparator refuses a --field-sep with which most lines have no key while another one gives each line one: files with semicolons look
// like those with commas. If the whole line would be the key, that may be meant, and is only noted.
func (f pubFlags) checkSeparator(lines [][]byte, res *pubResult) error {
	lines = slices.DeleteFunc(lines, func(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 })
	if len(lines) == 0 {
		return nil
	}
	fit := xslices.Count(lines, func(line []byte) bool { return field(line, max(f.keyField, 2), f.fieldSep) != nil }) // the separator may also occur in texts
	if 2*fit >= len(lines) {
		return nil
	}
	for _, other := range usualSeparators {
		fits := true
		for _, line := range lines {
			fits = fits && field(line, max(f.keyField, 2), other) != nil
		}
		switch {
		case !fits:
		case f.keyField == 1:
			res.note(wholeLine, 1)
			return nil
		default:
			return fmt.Errorf("%d of the first %d lines have no field %d with %s as the separator, but all have one with %s: use --field-sep %s; nothing was sent",
				len(lines)-fit, len(lines), f.keyField, separatorName(f.fieldSep), separatorName(other), separatorFlag(other))
		}
	}
	return nil
}

// evidentSeparator returns a separator that explains the lines better than --field-sep, or "". Keys may contain any
// character, so the result justifies only a warning.
func (f pubFlags) evidentSeparator(lines [][]byte) string {
	most := func(has func([]byte) bool) bool { return 2*xslices.Count(lines, has) > len(lines) }
	decimal := most(func(line []byte) bool { return !bytes.Contains(decimalComma.ReplaceAll(line, nil), []byte(",")) })
	givenColumns, givenRows := tableShape(lines, f.fieldSep)
	for _, other := range usualSeparators {
		columns, rows := tableShape(lines, other)
		if columns < max(f.keyField, 2) || 2*rows <= len(lines) || strings.Contains(separatorFlag(f.fieldSep), strings.Trim(separatorFlag(other), "'")) {
			continue
		}
		if other == "," && decimal && givenColumns > 1 {
			continue
		}
		wrongKeys := most(func(line []byte) bool {
			key := field(line, f.keyField, f.fieldSep)
			return key == nil || bytes.Contains(key, []byte(other)) && !bytes.Contains(line, []byte(`"`+string(key)+`"`))
		})
		if f.fieldSep == "," && decimal || wrongKeys && (rows > givenRows || columns > givenColumns) {
			return other
		}
	}
	return ""
}

// tableShape returns the most frequent number of fields, and how many lines have it.
func tableShape(lines [][]byte, sep string) (columns, rows int) {
	by, seen := []byte(strings.ReplaceAll(sep, `\t`, "\t")), map[int]int{}
	for _, line := range lines {
		n := 0
		if sep == "" {
			n = len(bytes.Fields(line))
		}
		for more := sep != ""; more; n++ {
			_, line, more = cutField(line, by)
		}
		if seen[n]++; seen[n] > rows {
			columns, rows = n, seen[n]
		}
	}
	return columns, rows
}

// blank reports whether a line has no content. Spreadsheets save an empty row as separators alone.
func (f pubFlags) blank(line []byte) bool {
	return len(bytes.TrimSpace(bytes.Trim(line, " \r"+strings.ReplaceAll(f.fieldSep, `\t`, "\t")))) == 0
}

func separatorName(sep string) string {
	if sep == "" {
		return "white space"
	}
	return separatorFlag(sep)
}

func separatorFlag(sep string) string { return "'" + strings.ReplaceAll(sep, "\t", `\t`) + "'" }

// field returns field n, counted from 1, or nil when the line has fewer. White space separates fields if sep is empty. Otherwise a field may
// be in quotes, as spreadsheets write it when it holds the separator, and "" in it is one quote.
func field(text []byte, n int, sep string) []byte {
	if sep == "" {
		if words := bytes.Fields(text); n <= len(words) {
			return words[n-1]
		}
		return nil
	}
	by := []byte(strings.ReplaceAll(sep, `\t`, "\t"))
	for {
		value, rest, more := cutField(text, by)
		switch {
		case n == 1:
			return value
		case !more:
			return nil
		}
		text, n = rest, n-1
	}
}

// cutField returns the first field, what follows the separator behind it, and whether there is one.
func cutField(text, sep []byte) (value, rest []byte, more bool) {
	if end := closingQuote(text); end > 0 {
		if rest, more = bytes.CutPrefix(text[end+1:], sep); more || len(rest) == 0 {
			return bytes.ReplaceAll(text[1:end], []byte(`""`), []byte(`"`)), rest, more
		}
	}
	return bytes.Cut(text, sep)
}

// closingQuote returns where the quotes end that text begins with, 0 if it begins with none and -1 if they do not end.
func closingQuote(text []byte) int {
	if len(text) == 0 || text[0] != '"' {
		return 0
	}
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] != '"':
		case i+1 < len(text) && text[i+1] == '"':
			i++
		default:
			return i
		}
	}
	return -1
}

// hasOpenQuote reports whether a field's quotes do not end on the line, so that its record goes on in the next one.
func hasOpenQuote(text []byte, sep string) bool {
	if sep == "" || bytes.Count(text, []byte(`"`))%2 == 0 {
		return false
	}
	by := []byte(strings.ReplaceAll(sep, `\t`, "\t"))
	for more := true; more; {
		if closingQuote(text) < 0 {
			return true
		}
		_, text, more = cutField(text, by)
	}
	return false
}
