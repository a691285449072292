package kafka

import (
	"encoding/binary"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sample returns a request in which every field is set, every list has two elements, and every name is that of a topic.
func sample(key, version int16, records []byte) kmsg.Request {
	var fill func(v reflect.Value)
	fill = func(v reflect.Value) {
		switch k := v.Kind(); {
		case v.Type() == reflect.TypeFor[[]byte]():
			v.SetBytes(records)
		case k == reflect.String:
			v.SetString("t")
		case k == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 2, 2))
			fill(v.Index(0))
			fill(v.Index(1))
		case k == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem())
		case k == reflect.Struct:
			for i := range v.NumField() {
				if v.Field(i).CanSet() {
					fill(v.Field(i))
				}
			}
		default:
			change(v)
		}
	}
	req := kmsg.RequestForKey(key)
	fill(reflect.ValueOf(req).Elem())
	req.SetVersion(version)
	return req
}

// TestTheScannerSkipsExactlyWhatKmsgEncodes covers the requests that are not served yet, too.
func TestTheScannerSkipsExactlyWhatKmsgEncodes(t *testing.T) {
	for key := range int16(kmsg.MaxKey + 1) {
		known := kmsg.RequestForKey(key)
		if known == nil {
			continue
		}
		for version := range known.MaxVersion() + 1 {
			req := sample(key, version, []byte("bytes"))
			s := scanner{Reader: kbin.Reader{Src: req.AppendTo(nil)}, flexible: req.IsFlexible(), left: maxElements}
			s.skip(layoutOf(key, version))
			if !s.going() || len(s.Src) > 0 {
				t.Errorf("%s version %d: %v, %d bytes left", kmsg.NameForKey(key), version, s.Complete(), len(s.Src))
			}
		}
	}
}

func TestHostileCountsAreRefusedWithoutAllocating(t *testing.T) {
	const huge = "\xff\xff\xff\xff\x0f"
	list := func(n, bytesEach int) string {
		return string(binary.BigEndian.AppendUint32(nil, uint32(n))) + string(make([]byte, n*bytesEach))
	}
	for name, c := range map[string]struct {
		key     kmsg.Key
		version int16
		body    string
	}{
		"tags of the header":       {kmsg.ApiVersions, 3, huge},
		"tags of the body":         {kmsg.ApiVersions, 3, "\x00\x01\x01" + huge},
		"elements that are absent": {kmsg.CreateTopics, 2, list(100_000, 1)},
		"too many elements":        {kmsg.Metadata, 1, list(maxElements+1, 2)},
	} {
		a, body := &api{key: c.key.Int16()}, []byte("\xff\xff"+c.body)
		var err error
		require.Less(t, testing.AllocsPerRun(1, func() { _, _, err = a.decode(c.version, body) }), 20.0, name)
		require.Error(t, err, name)
	}
}

func TestKnownTagsAreNotDecoded(t *testing.T) {
	req := kmsg.NewPtrFetchRequest()
	req.Version = 15
	req.UnknownTags.Set(1, append(make([]byte, 12), "\xff\xff\xff\xff\x0f"...)) // a replica's state that claims 2^32 tags
	got, _, err := (&api{key: req.Key()}).decode(req.Version, encodeRequest(req, 1)[prefixBytes:])
	require.NoError(t, err)
	require.EqualValues(t, -1, got.(*kmsg.FetchRequest).ReplicaState.ID)
}
