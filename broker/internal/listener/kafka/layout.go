package kafka

import (
	"bytes"
	"reflect"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// layout describes how a value is encoded, as far as that is needed to skip it.
type layout struct {
	kind  fieldKind
	size  int       // of a fixed field, or of the length in front of a string or bytes
	parts []*layout // the untagged fields of a struct, or the one element of a list or an optional struct
}

type fieldKind uint8

const (
	fixedField fieldKind = iota
	bytesField           // a string or bytes
	listField
	optionalField
	structField
)

var layouts sync.Map // by key and version

// layoutOf returns the layout of a request's body.
//
// kmsg exports no schema, and a copy here would go out of date. Its structs have the fields of all versions in the order
// of the wire, so the layout follows from changing each field in turn and seeing what that does to the encoding.
func layoutOf(key, version int16) *layout {
	id := [2]int16{key, version}
	if l, known := layouts.Load(id); known {
		return l.(*layout)
	}
	req := kmsg.RequestForKey(key)
	req.SetVersion(version)
	l := probe(req, reflect.ValueOf(req).Elem())
	layouts.Store(id, l)
	return l
}

// probe returns the layout of v, which is a part of req. It leaves v as it was.
func probe(req kmsg.Request, v reflect.Value) *layout {
	switch t := v.Type(); {
	case t.Kind() == reflect.String, t == reflect.TypeFor[*string]():
		return &layout{kind: bytesField, size: 2}
	case t == reflect.TypeFor[[]byte]():
		return &layout{kind: bytesField, size: 4}
	case t.Kind() == reflect.Slice:
		defer change(v)()
		return &layout{kind: listField, parts: []*layout{probe(req, v.Index(0))}}
	case t.Kind() == reflect.Pointer:
		defer change(v)()
		return &layout{kind: optionalField, parts: []*layout{probe(req, v.Elem())}}
	case t.Kind() == reflect.Struct:
		l := &layout{kind: structField}
		for _, f := range untaggedFields(req, v) {
			l.parts = append(l.parts, probe(req, f))
		}
		return l
	default:
		return &layout{kind: fixedField, size: int(t.Size())}
	}
}

// untaggedFields returns the fields of a struct that change the encoding before the struct's tags begin.
func untaggedFields(req kmsg.Request, v reflect.Value) (fields []reflect.Value) {
	const marker = "\xffmarker"
	if f := v.FieldByName("UnknownTags"); f.IsValid() {
		f.Addr().Interface().(*kmsg.Tags).Set(127, []byte(marker))
		defer f.SetZero()
	}
	before := req.AppendTo(nil)
	if at := bytes.Index(before, []byte(marker)); at >= 0 {
		before = before[:at-3] // the count of tags, and the marker's number and size
	}
	for i := range v.NumField() {
		f := v.Field(i)
		if !f.CanSet() || f.Type() == reflect.TypeFor[kmsg.Tags]() || i == 0 && v.Addr().Interface() == req { // that is its version
			continue
		}
		undo := change(f)
		if !bytes.HasPrefix(req.AppendTo(nil), before) {
			fields = append(fields, f)
		}
		undo()
	}
	return fields
}

// change gives a field, which has its default, another value. A list gets one element.
func change(v reflect.Value) (undo func()) {
	old := reflect.New(v.Type()).Elem()
	old.Set(v)
	switch k := v.Kind(); {
	case v.CanInt():
		v.SetInt(v.Int() + 1)
	case v.CanUint():
		v.SetUint(v.Uint() + 1)
	case v.CanFloat():
		v.SetFloat(v.Float() + 1)
	case k == reflect.Bool:
		v.SetBool(!v.Bool())
	case k == reflect.String:
		v.SetString(v.String() + "x")
	case k == reflect.Array:
		change(v.Index(0))
	case k == reflect.Slice:
		v.Set(reflect.Append(v, newDefault(v.Type().Elem()).Elem()))
	case v.Type() == reflect.TypeFor[*string]():
		v.Set(reflect.ValueOf(new("x")))
	case k == reflect.Pointer:
		v.Set(newDefault(v.Type().Elem()))
	case k == reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				change(v.Field(i))
			}
		}
	}
	return func() { v.Set(old) }
}

// newDefault returns a pointer to a new value with Kafka's defaults, with which no tagged field is encoded.
func newDefault(t reflect.Type) reflect.Value {
	p := reflect.New(t)
	if d, ok := p.Interface().(interface{ Default() }); ok {
		d.Default()
	}
	return p
}
