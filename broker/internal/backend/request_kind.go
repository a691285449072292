package backend

import (
	"cmp"
	"context"
	"reflect"
	"unicode"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// requestKind connects a row to the fields of [wire.Request] and [wire.Response], which have the same name.
type requestKind struct {
	requestRow
	name          string
	responseField []int
}

// requestKinds indexes requestTable by the type of the message. An initialiser would be a cycle, because handlers make
// requests of their own.
var requestKinds = map[reflect.Type]*requestKind{}

func init() {
	fields := map[reflect.Type]string{}
	for f := range reflect.TypeFor[wire.Request]().Fields() {
		fields[f.Type] = f.Name
	}
	for _, r := range requestTable {
		name := fields[r.messageType()]
		answer, _ := reflect.TypeFor[wire.Response]().FieldByName(name)
		requestKinds[r.messageType()] = &requestKind{r, snakeCase(name), answer.Index}
	}
}

func snakeCase(s string) string {
	var name []rune
	for i, r := range s {
		if i > 0 && unicode.IsUpper(r) {
			name = append(name, '_')
		}
		name = append(name, unicode.ToLower(r))
	}
	return string(name)
}

var errUnknownRequest = protocol.Errorf(protocol.CodeUnsupported, "a request of a kind that this broker does not know")

// unknownKind refuses the requests that are empty or have no row.
var unknownKind = &requestKind{name: "unknown", requestRow: row[any, any]{
	allow: administrators,
	serve: func(*Backend, context.Context, any) (any, error) { return nil, errUnknownRequest },
}}

// messageOf returns the first field of a request that is set, or an empty struct.
func messageOf(req *wire.Request) any {
	fields := reflect.ValueOf(req).Elem()
	for i := range fields.NumField() {
		if f := fields.Field(i); !f.IsNil() {
			return f.Interface()
		}
	}
	return struct{}{}
}

func kindOf(message any) *requestKind {
	return cmp.Or(requestKinds[reflect.TypeOf(message)], unknownKind)
}

// RequestKind names the kind of a request for metrics and the audit: CreateTopic is create_topic.
func RequestKind(req *wire.Request) string { return kindOf(messageOf(req)).name }

// respond converts the result of a handler.
func (k *requestKind) respond(answer any, err error) (*wire.Response, error) {
	if err != nil {
		return nil, err
	}
	resp := &wire.Response{}
	reflect.ValueOf(resp).Elem().FieldByIndex(k.responseField).Set(reflect.ValueOf(answer))
	return resp, nil
}
