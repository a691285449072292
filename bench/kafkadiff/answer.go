package kafkadiff

import (
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/differential"
)

type answer = differential.Answer

// ignoredFields are for people, or depend on the load.
var ignoredFields = []string{"Version", "UnknownTags", "ThrottleMillis", "ErrorMessage", "Documentation"}

// keyFields identify the elements of a list, whose order means nothing. The first one that is set counts.
var keyFields = []string{"Topic", "TopicID", "Partition", "Group", "Name", "MemberID", "InstanceID", "TransactionalID", "ProducerID"}

// clockFields hold the time of a broker.
var clockFields = []string{"LogAppendTime", "StartTimestamp", "LastTimestamp"}

func (s *session) note(field string, value any) { s.answer[field] = fmt.Sprint(value) }

// show adds all fields of a response to the answer.
func (s *session) show(resp kmsg.Response) { s.showAs(kmsg.NameForKey(resp.Key()), resp) }

func (s *session) showAs(path string, message any) {
	s.flatten(path, reflect.Indirect(reflect.ValueOf(message)))
}

// flatten leaves out the fields beside an error, because clients do not read them.
func (s *session) flatten(path string, v reflect.Value) {
	if code := v.FieldByName("ErrorCode"); code.IsValid() && code.Int() != 0 {
		s.note(path+".ErrorCode", errorName(int16(code.Int())))
		return
	}
	for f, field := range v.Fields() {
		at := path + "." + f.Name
		switch {
		case slices.Contains(ignoredFields, f.Name):
		case field.Kind() == reflect.Struct:
			s.flatten(at, field)
		case field.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
			for i := range field.Len() {
				s.flatten(at+"["+s.key(field.Index(i))+"]", field.Index(i))
			}
		default:
			s.note(at, s.format(f.Name, field.Interface()))
		}
	}
}

func (s *session) key(element reflect.Value) string {
	for _, name := range keyFields {
		if f := element.FieldByName(name); f.IsValid() && (f.CanInt() || !f.IsZero()) {
			return strings.Trim(s.format(name, f.Interface()), `"`)
		}
	}
	return ""
}

// format replaces what each broker chooses by itself, such as IDs and times, with names that both share.
func (s *session) format(field string, value any) string {
	switch v := value.(type) {
	case *string:
		if v == nil {
			return "null"
		}
		return s.format(field, *v)
	case string:
		if name, known := s.names[v]; known {
			return name
		}
		return strconv.Quote(strings.ReplaceAll(v, s.prefix, ""))
	case []byte:
		return strconv.Quote(strings.ReplaceAll(string(v), s.prefix, ""))
	case []int32:
		return fmt.Sprint(slices.Sorted(slices.Values(v)))
	case [16]byte:
		return s.nameOf(v, v == [16]byte{})
	case int8, kmsg.ConfigSource: // where a default comes from depends on the configuration of the brokers
		if source := reflect.ValueOf(v).Int(); field == "Source" && source != int64(kmsg.ConfigSourceDynamicTopicConfig) {
			return "inherited"
		}
	case int16:
		if field == "ErrorCode" {
			return errorName(v)
		}
	case int64:
		if field == "ProducerID" {
			return s.nameOf(v, v < 0)
		} else if v > 0 && slices.Contains(clockFields, field) {
			return "a time"
		}
	}
	return fmt.Sprint(value)
}

func (s *session) nameOf(id any, none bool) string {
	if name, known := s.names[id]; known && !none {
		return name
	} else if none {
		return "none"
	}
	return "unknown"
}

// name gives an ID its name, unless it has one.
func (s *session) name(id any, name string) {
	if _, known := s.names[id]; !known {
		s.names[id] = name
	}
}

func errorName(code int16) string {
	if e := kerr.TypedErrorForCode(code); e != nil {
		return e.Message
	}
	return "NONE"
}

// abbreviate formats a key or a value.
func abbreviate(b []byte) string {
	switch {
	case b == nil:
		return "null"
	case len(b) > 32:
		return fmt.Sprintf("(%d bytes, CRC %08x)", len(b), crc32.ChecksumIEEE(b))
	}
	return strconv.Quote(string(b))
}
