package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestByteOrderMarkIsRemoved from the first record and its key; otherwise one sender would have two keys.
func TestByteOrderMarkIsRemoved(t *testing.T) {
	for saved, want := range map[string]string{
		"": "", "a\n": "a\n", "\xef\xbb\xbf+41,x\n": "+41,x\n", "\xef\xbb\xbf": "", "\xef\xbb": "\xef\xbb", "\xff\x00": "\xff\x00", "\xfcber": "\xfcber",
	} {
		r, err := plainText(strings.NewReader(saved))
		require.NoError(t, err)
		got, err := io.ReadAll(r)
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}
	for _, saved := range []string{"\xff\xfea\x00\n\x00\xfc\x00", "\xfe\xff\x00a\x00\n\x00\xfc"} {
		r, err := plainText(strings.NewReader(saved))
		require.NoError(t, err)
		got, err := io.ReadAll(r)
		require.NoError(t, err)
		require.Equal(t, "a\nü", string(got))
	}
}

// TestAShortLineWaitsForNoMore: somebody types it.
func TestAShortLineWaitsForNoMore(t *testing.T) {
	terminal, keys := io.Pipe()
	defer terminal.Close()
	go func() { _, _ = keys.Write([]byte("\n")) }()
	r, err := plainText(terminal)
	require.NoError(t, err)
	line := make([]byte, 8)
	n, err := r.Read(line)
	require.NoError(t, err)
	require.Equal(t, "\n", string(line[:n]))
}

func TestFields(t *testing.T) {
	for _, tc := range []struct {
		line, sep string
		n         int
		want      []byte
	}{
		{"1 +41  x", "", 2, []byte("+41")},
		{"1;+41", ",", 2, nil},
		{"1,,x", ",", 2, []byte{}},
		{"1,", ",", 2, []byte{}},
		{"1\t+41 44\tx", `\t`, 2, []byte("+41 44")},
		{"1||2", "||", 2, []byte("2")},
		{`1,"+41",x`, ",", 2, []byte("+41")},
		{`"Smith, ""Joe""",+41,x`, ",", 2, []byte("+41")},
		{`"Smith, ""Joe""",+41,x`, ",", 1, []byte(`Smith, "Joe"`)},
		{`"a"b,c`, ",", 1, []byte(`"a"b`)}, // no quotes of CSV
		{`5" pipe,c`, ",", 2, []byte("c")},
		{`"open,c`, ",", 2, []byte("c")},
	} {
		require.Equal(t, tc.want, field([]byte(tc.line), tc.n, tc.sep), tc.line)
	}
	for line, want := range map[string]bool{`1,"a`: true, `1,"a"`: false, `5" pipe,c`: false, `"a"",b`: true, `a,b`: false} {
		require.Equal(t, want, hasOpenQuote([]byte(line), ","), line)
	}
}

// TestLinesEndAsEditorsEndThem: a file with carriage returns gives the records of one without.
func TestLinesEndAsEditorsEndThem(t *testing.T) {
	for text, mixed := range map[string]int{"a\nb\n\nc": 0, "a\r\nb\r\n\r\nc": 0, "a\r\nb\r\n\r\nc\r\n": 0, "a\nb\r\n\nc": 2, "a\r\nb\n\nc": 1} {
		var got []string
		l := newLineReader(strings.NewReader(text), false, maxLine)
		for l.next() {
			got = append(got, string(l.text))
		}
		require.NoError(t, l.scanner.Err())
		require.Equal(t, []string{"a", "b", "", "c"}, got)
		require.Equal(t, mixed, l.mixed, "%q", text)
	}
	l := newLineReader(strings.NewReader("a\r\nb\n"), true, maxLine)
	require.True(t, l.next())
	require.Equal(t, "a\r", string(l.text))
	require.True(t, l.next())
	require.Zero(t, l.mixed)
}

// TestAWrongSeparatorIsNoticedBeforeAnythingIsSent.
func TestAWrongSeparatorIsNoticedBeforeAnythingIsSent(t *testing.T) {
	check := func(text, sep string, n int) (int, error) {
		var res pubResult
		in, err := plainText(strings.NewReader(text))
		require.NoError(t, err)
		err = pubFlags{keyField: n, fieldSep: sep}.checkSeparator(bufferedLines(in), &res)
		return res.notes[wholeLine].lines, err
	}
	_, err := check("1;+41;a\n2;+42;b\n", ",", 2)
	require.EqualError(t, err, "2 of the first 2 lines have no field 2 with ',' as the separator, but all have one with ';': use --field-sep ';'; nothing was sent")
	_, err = check("1\t+41\n", ";", 2)
	require.ErrorContains(t, err, `use --field-sep '\t'`)
	_, err = check("1;+41;a\n2;+42;b\n3;+43;so, so\n", ",", 2)
	require.ErrorContains(t, err, "2 of the first 3 lines")
	whole, err := check("+41;a\n+42;b\n", ",", 1)
	require.NoError(t, err, "somebody may want the whole line")
	require.Equal(t, 1, whole)
	for _, fine := range []string{"", "\n", "hello\n", "a;b\nc\n", "a,b\nc;d\n", "a\n"} {
		whole, err := check(fine, ",", 2)
		require.NoError(t, err, fine)
		require.Zero(t, whole)
	}
}

// TestCompressedInputIsRefused: what is between its line feeds would be published as records.
func TestCompressedInputIsRefused(t *testing.T) {
	for text, want := range map[string]string{
		"\x1f\x8b\x08\x00\n": "compressed with gzip", "PK\x03\x04\n": "a ZIP file or a spreadsheet", "(\n": "", "PKW\n": "", "": "",
	} {
		in, err := plainText(strings.NewReader(text))
		require.NoError(t, err)
		require.Equal(t, want, detectCompression(in))
	}
}

func TestEvidentSeparator(t *testing.T) {
	for _, tc := range [][3]string{
		{"a;1,5\nb;2,5", ",", ";"}, {"1,5;a\n2,5;b", ",", ";"}, {"Calls\na;1\nb;2", ",", ";"}, {"a\t1,5\t2,5", ",", "\t"},
		{"a;Smith, Joe;1", ",", ";"}, {"a,2027-03-01 08:00,x", "", ","},
		{"1,5;2,5;3,5", ";", ""}, {"Smith, Joe;1", ";", ""}, {"a,x;y;z", ",", ""}, {"eu|ann,x", ",", ""}, {"1,2,3", ",", ""},
		{`k {"a":1,"b":2,"c":3}`, "", ""}, {"a\tb", `\t`, ""}, {"a\tb", "", ""}, {"a||b", "||", ""}, {`"a;b;c",1`, ",", ""},
	} {
		in, err := plainText(strings.NewReader(tc[0] + "\n"))
		require.NoError(t, err)
		require.Equal(t, tc[2], pubFlags{keyField: 1, fieldSep: tc[1]}.evidentSeparator(bufferedLines(in)), tc[0])
	}
}

func TestPubReadsASpreadsheetExport(t *testing.T) {
	brokerWithCalls(t)
	const file = "Calls\r\nwho;cost\r\nann;1,5\r\n;\r\n\r\nann;2,5\r\n"
	outputOf(t, file, "pub calls --key-field 1 --field-sep ; --skip-lines 2 --skip-blank")
	require.Equal(t, "ann\tann;1,5\nann\tann;2,5\n", outputOf(t, "", "read calls --stop-at-end --format key-value"))
	_, stderr, err := command(t, file, strings.Fields("pub calls --key-field 1 --field-sep ,")...)
	require.NoError(t, err)
	require.Contains(t, stderr, "use --field-sep ';'")
	require.Contains(t, stderr, "blank lines that became records: 1, first line 5")
}
