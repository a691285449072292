package console

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/require"
)

// description is openapi.yaml with all objects closed, so that a field that it lacks fails a test.
var description = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromData(openAPI)
	if err != nil {
		return nil, err
	}
	err = doc.Validate(context.Background())
	for name, s := range doc.Components.Schemas {
		if s.Value.Properties == nil {
			s.Value.Properties = openapi3.Schemas{}
		}
		for _, base := range s.Value.AllOf {
			maps.Copy(s.Value.Properties, base.Value.Properties)
			s.Value.Required = append(s.Value.Required, base.Value.Required...)
		}
		s.Value.AllOf, s.Value.AdditionalProperties.Has = nil, new(name == "NewRecord")
	}
	return doc, err
})

// checkAgainstDescription validates every response of this package's tests, and every request that succeeded.
func checkAgainstDescription(t *testing.T, r *http.Request, body string, w *httptest.ResponseRecorder) {
	t.Helper()
	doc, err := description()
	require.NoError(t, err)
	_, path, api := strings.Cut(r.Pattern, " /api/v1")
	if !api || path == "/openapi.yaml" {
		return
	}
	item := doc.Paths.Value(path)
	route := &routers.Route{Spec: doc, Path: path, PathItem: item, Method: r.Method, Operation: item.GetOperation(r.Method)}
	in := &openapi3filter.RequestValidationInput{
		Request: r, Route: route, PathParams: map[string]string{}, Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc},
	}
	for _, p := range item.Parameters {
		in.PathParams[p.Value.Name] = r.PathValue(p.Value.Name)
	}
	if r.Body = io.NopCloser(strings.NewReader(body)); w.Code == 200 {
		r.Header.Set("Content-Type", "application/json")
		require.NoError(t, openapi3filter.ValidateRequest(t.Context(), in), r.URL)
		for name := range r.URL.Query() {
			require.NotNil(t, route.Operation.Parameters.GetByInAndName("query", name), "%s: %s is not described", r.Pattern, name)
		}
	}
	out := &openapi3filter.ResponseValidationInput{RequestValidationInput: in, Status: w.Code, Header: w.Header()}
	require.NoError(t, openapi3filter.ValidateResponse(t.Context(), out.SetBodyBytes(w.Body.Bytes())), r.URL)
}

func TestDescriptionHasExactlyTheRoutes(t *testing.T) {
	doc, err := description()
	require.NoError(t, err)
	var described []string
	for path, item := range doc.Paths.Map() {
		for method := range item.Operations() {
			described = append(described, method+" /api/v1"+path)
		}
	}
	public := []string{"GET /api/v1/login", "POST /api/v1/session", "DELETE /api/v1/session"}
	require.ElementsMatch(t, slices.AppendSeq(public, maps.Keys(new(Console).calls())), described)
	require.Equal(t, 200, open(t, Config{}).ask("GET", "/api/v1/openapi.yaml", "", nil))
}

// TestDescriptionOfTheCluster makes the requests that no other test makes to a real broker.
func TestDescriptionOfTheCluster(t *testing.T) {
	v := openReal(t, nil)
	v.topic("calls", "ring")
	v.as("billing", `{"grant":[{"role":"observe"}],"priorities":{"default":20,"most_urgent":null}}`)
	for _, path := range []string{
		"login", "session", "overview", "moves", "quarters", "topics/calls", "access", "access/explain?role=observe", "brokers/1/change?state=drained",
	} {
		v.do("GET", path, "")
	}
	v.do("PATCH", "topics/calls", `{"retention_ms":86400000}`)
	v.do("POST", "brokers/1", `{"state":"active"}`)
	v.do("DELETE", "identities/billing", "")
	if !testing.Short() { // the brokers record a step every 10 seconds
		await(t, func() bool { return len(get[clusterHistory](v, "history").Samples) > 0 })
		require.True(t, slices.ContainsFunc(get[topicHistory](v, "topics/calls/history").Samples, func(s historyRow) bool { return s.Records > 0 && s.Bytes > 0 }))
	}
}
