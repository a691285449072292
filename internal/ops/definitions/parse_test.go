package definitions

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFilesAsPeopleSaveThem(t *testing.T) {
	want := []Topic{{Layout: Layout{Name: "007", Partitions: new(uint32(10))}, RetentionBytes: new(Size(1024)), QueueRetention: new(true)}}
	for _, text := range []string{
		"\ufeff# comment\r\ntopics:\r\n- name: 007\r\n  partitions: 010\r\n  retention_bytes: 1024\r\n  queue_retention: yes\r\nbuckets:\r\n",
		"---\nx-common: &c {partitions: '10', queue_retention: 'true'}\ntopics: [{<<: *c, name: '007', retention_bytes: 1 KiB}]\n---\n",
		"\t" + `{"x-note":"\ud83d\ude00\/","topics":[{"name":"007","partitions":10.0,"retention_bytes":"1Ki","queue_retention":true}]}`,
	} {
		var f File
		require.NoError(t, f.Add([]byte(text), ""), text)
		require.Equal(t, want, f.Topics, text)
	}
}

func TestMistakesAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"topics:\n- partition: 1\n- replicas: 1.5":     `(?s)line 2: .*unknown key "partition".*line 3: replicas`,
		"topics: [{retention: 7}]":                     "line 1: retention",
		"topics: [{retention: -1h}]":                   "line 1: retention",
		"topics: {a: {}}":                              "must be a list",
		"topics: []\ntopics: []":                       "already defined",
		"topics: [&a {<<: *a}]":                        "contains itself",
		"identities: [{password: hunter2}]":            "use password_file$",
		"identities:\n- grants:":                       `write \[\]`,
		`identities: [{grants: [{key_prefix: ""}]}]`:   "key_prefix has no value",
		"identities:\n- grants:\n  - key_pattern: #/a": "key_pattern has no value",
		"identities: [{grants: [{topics: *}]}]":        "put quotes",
	} {
		err := new(File).Add([]byte(text), "")
		require.Error(t, err, text)
		require.Regexp(t, want, err.Error())
	}
}
