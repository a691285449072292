package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/protocol/attr"
)

// parse returns the records that pub makes of a text, up to the first error.
func parse(f pubFlags, text string) (records []client.Record, err error) {
	f.priority = attr.DefaultPriority
	err = f.eachRecord(context.Background(), strings.NewReader(text), &pubResult{warnings: io.Discard}, func(rec client.Record, _, _ int) error {
		records = append(records, rec)
		return nil
	})
	return records, err
}

func TestEveryFormOfATableGivesTheSameRecords(t *testing.T) {
	const clean = "key,value,priority,deliver_at,header:lang\n+41,\"Sale, \"\"now\"\"\n\nSTOP\",1,2027-03-01T08:00:00Z,de\n+42,Grüezi,,,\n"
	want := []client.Record{
		{Key: []byte("+41"), Value: []byte("Sale, \"now\"\n\nSTOP"), Priority: client.AtPriority(1),
			DeliverAt: time.Date(2027, 3, 1, 8, 0, 0, 0, time.UTC), Headers: []client.Header{{Key: "lang", Value: []byte("de")}}},
		{Key: []byte("+42"), Value: []byte("Grüezi")},
	}
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(clean)
	require.NoError(t, err)
	separated := func(by string) string { return strings.NewReplacer(", ", ", ", ",", by).Replace(clean) }
	for name, form := range map[string][2]string{
		"clean": {clean}, "CRLF": {strings.ReplaceAll(clean, "\n", "\r\n")}, "mark": {"\ufeff" + clean}, "UTF-16": {utf16},
		"no last line feed": {strings.TrimSpace(clean)}, "empty rows": {",,,,\n" + clean + "\n,,,,\n"},
		"semicolons": {separated(";"), ";"}, "tabs": {separated("\t"), "\t"}, "two characters": {separated("||"), "||"},
		"spaces in names": {strings.Replace(clean, "deliver_at", " Deliver At", 1)},
		"pandas":          {",Key,Value,priority,deliver_at,header:lang\n0,+41,\"Sale, \"\"now\"\"\n\nSTOP\",1.0,2027-03-01 09:00:00+01:00,de\n1,+42,Grüezi,,,\n"},
	} {
		got, err := parse(pubFlags{format: "csv", fieldSep: form[1]}, form[0])
		require.NoError(t, err, name)
		require.Len(t, got, 2, name)
		got[0].DeliverAt = got[0].DeliverAt.UTC()
		require.Equal(t, want, got, name)
	}
}

func TestFieldsOfRows(t *testing.T) {
	for _, tc := range [][3]string{
		{"1 +41  x", "", "+41"}, {"1,,x", ",", ""}, {"1||2", "||", "2"}, {`"Smith, ""Joe""",+41,x`, ",", "+41"},
		{"1,+41,\"two\nlines\"", ",", "+41"}, {`5" pipe,c`, ",", "c"}, {`1:k:{"a":1}`, ":", "k"},
		{"1,k,Hello; world", ",", "k"}, {"1,k,a=1;b=2", ",", "k"}, {`1,"a;b",c`, ",", "a;b"}, {"1;ann;2,5", ";", "ann"},
		{"1 k hi, you ;)", "", "k"}, {"1\tk\tfree text", "", "k"}, {"1 48.1,11.5", " ", "48.1,11.5"}, {`a,k,{"a":1}`, ",", "k"},
	} {
		got, err := parse(pubFlags{keyField: 2, fieldSep: tc[1]}, tc[0]+"\n")
		require.NoError(t, err, tc[0])
		require.Equal(t, []client.Record{{Key: []byte(tc[2]), Value: []byte(tc[0])}}, got)
	}
}

func TestFaultyTablesNameTheLineAndTheCause(t *testing.T) {
	brokerWithCalls(t)
	for _, tc := range [][3]string{
		{"--format csv", "key;value\na;1,5\n", "line 1: no column is named value"},
		{"--format csv", "value,deliverat\na,b\n", `line 1: column "deliverat" is no field`},
		{"--format csv", "value,Value\n", "line 1: several columns"},
		{"--format csv --column value=Text", "Campaign\nText\n", `line 1: there is no column "Text"`},
		{"--format csv", "key,value\na,\"b\nc\"\nd,e,f\n", "line 4: the row has 3 fields"},
		{"--format csv", "key,value\na,\"b\nc,d\n", `line 2: extraneous or missing "`},
		{"--format csv", "key,value\na,Gr\xfcezi\n", "line 2: the text is not UTF-8"},
		{"--format csv", "key,value\na,b\n\ufeffkey,value\n", "line 3: it repeats the header row"},
		{"--format csv", "value,deliver_at\na,2027-03-01 08:00\n", "give one with --time-zone"},
		{"--format csv --time-zone UTC", "value,deliver_at\na,01/03/2027 08:00\n", "write the year first"},
		{"--format csv", "value,priority\na,1.5\n", `line 2: column "priority" has "1.5"`},
		{"--format csv", "value\n\"" + strings.Repeat(strings.Repeat("a", 1<<20)+"\n", 17), "line 2: a quoted field does not end within 16 MiB"},
		{"--format csv", "key,value\na,b\nTotal,\n", `line 3: column "value" is empty`},
		{"--json", `{"value":"a","header_list":[` + strings.Repeat("{},", 1<<19) + "{}]}", "line 1: the record has more than 256 headers"},
		{"--skip-lines 1", "key,value\ra,b\r", "line 1 has a carriage return without a line feed"},
		{"--key-field 3 --field-sep ,", "a,b\n", "line 1: it has no field 3"},
		{"--format csv", "key,value,\na,b,\nc,Hello, you\n", "line 3: field 3 has no name"},
		{"--format csv", "key,value\n4.17912E+10,a\n", "saved as a floating-point number"},
		{"--format csv", "key,value\n41791234567.0,a\n", "saved as a floating-point number"},
		{"--key-field 2", "a b\nc\n", "line 2: it has no field 2"},
		{"--key-field 1", "ann;1,5\n", `line 1: its key would be "ann;1,5", but its fields seem to be separated by ";"`},
		{"--key-field 1", "\n+41,Hello you\n", `line 2: its key would be "+41,Hello"`},
		{"--key-field 2", "Ann Smith\t+41\n", `separated by "\t"`},
		{"--key-field 1 --field-sep ,", "ann;a,b\n", `separated by ";"`},
		{"--key-field 2 --field-sep ,", "ann;1,5\n", `separated by ";"`},
		{"--key-field 1 --field-sep ,", "1,5\tann\n", `separated by "\t"`},
		{"--key-field 1 --field-sep , --skip-lines 1", "who;phone\nSmith, Ann;+41\n", `line 2: its key would be "Smith"`},
		{"--key-field 1 --field-sep ,", "number,text\n+41,Hello\n", "line 1: it may be a header row"},
		{"--field-sep ; --skip-blank", ";\n;Größe;Phone 2\n", "line 2: it may be a header row"},
		{"--json", "[\n{\"value\":\"a\"}\n]\n", "line 1: a record cannot be a JSON array"},
		{"--json", `{"value":"a","priority":1.5}`, "line 1: priority 1.5 is not a whole number"},
	} {
		_, stderr, err := command(t, tc[1], strings.Fields("pub calls "+tc[0])...)
		require.Error(t, err, tc[2])
		require.Contains(t, stderr, tc[2])
	}
}

func TestACampaignIsPublishedAsItIs(t *testing.T) {
	brokerWithCalls(t)
	const file = "Spring;;;\r\nPhone;Text;Send at;Note\r\n+41;\"Sale.\nSTOP\";2027-03-01 08:00;x\r\n"
	_, stderr, err := command(t, file, append(strings.Fields("pub calls --format csv --field-sep ; --skip-lines 1 --time-zone UTC "+
		"--column key=phone --column value=Text --column"), "deliver_at=Send at")...)
	require.NoError(t, err, stderr)
	require.Contains(t, stderr, `columns that are not published: ["Note"]`)
	require.NotContains(t, stderr, "carriage return")
	got, err := jsonrecord.Read([]byte(outputOf(t, "", "read calls --stop-at-end --json")))
	require.NoError(t, err)
	require.Equal(t, []string{"+41", "Sale.\nSTOP", "2027-03-01T08:00:00Z"}, []string{string(got.Key), string(got.Value), got.DeliverAt.Format(time.RFC3339)})

	got, err = jsonrecord.Read([]byte(`{"key":null,"value":"a","priority":1.0,"deliver_at":null}`))
	require.NoError(t, err)
	require.Equal(t, client.Record{Value: []byte("a"), Priority: client.AtPriority(1)}, got)
}

func TestAFileWithAFaultyRowPublishesNothing(t *testing.T) {
	brokerWithCalls(t)
	outputOf(t, "", "kv create b")
	pub := func(line, text string) (string, error) {
		const title = "a line that the script has read\n"
		path := filepath.Join(t.TempDir(), "rows")
		require.NoError(t, os.WriteFile(path, []byte(title+text), 0o600))
		file, err := os.Open(path)
		require.NoError(t, err)
		defer file.Close()
		_, err = file.Seek(int64(len(title)), io.SeekStart)
		require.NoError(t, err)
		var stderr strings.Builder
		cmd := root()
		cmd.SetArgs(strings.Fields(line))
		cmd.SetIn(file)
		cmd.SetErr(&stderr)
		err = cmd.ExecuteContext(t.Context())
		return stderr.String(), err
	}
	for line, text := range map[string]string{
		"pub calls --format csv":             "key,value\na,b\nc,d,e\n",
		"pub calls":                          "a\nb\n" + strings.Repeat("x", 2<<20),
		"pub calls --json --keep-partitions": strings.Repeat(`{"value":"a","partition":0}`+"\n", 2) + `{"value":"a","partition":99}`,
		"pub b --format csv":                 "key,value\na,b\n,without a key\n",
	} {
		stderr, err := pub(line, text)
		require.Error(t, err, line)
		require.Regexp(t, "line 3: .*; nothing was sent", stderr)
	}
	require.Empty(t, outputOf(t, "", "kv keys b"))
	stderr, err := pub("pub calls --key-field 1 --field-sep , --skip-lines 0", "ann,hello\n")
	require.NoError(t, err, stderr)
	require.Equal(t, "ann\tann,hello\n", outputOf(t, "", "read calls --stop-at-end --format key-value"))
}
