// Package registrytest imitates the part of a schema registry's REST API that serializers use. It stores schemas as they
// are given, and checks neither their syntax nor their compatibility.
package registrytest

import (
	"cmp"
	"crypto/md5"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A Reference gives a version of another subject the name under which a schema uses it.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

type schema struct {
	Type       string      `json:"schemaType,omitempty"`
	Text       string      `json:"schema"`
	References []Reference `json:"references,omitempty"`
}

func (s schema) equal(other schema) bool {
	return cmp.Or(s.Type, "AVRO") == cmp.Or(other.Type, "AVRO") && s.Text == other.Text && slices.Equal(s.References, other.References)
}

func (s schema) guid() string {
	sum := md5.Sum(fmt.Append(nil, s))
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:])
}

var contextPrefix = regexp.MustCompile(`^:\.[^:]*:`)

type version struct {
	schema
	Subject string `json:"subject"`
	Version int    `json:"version"`
	ID      int    `json:"id"`
	GUID    string `json:"guid"`
}

type failure struct {
	Code    int    `json:"error_code"` // the HTTP status and two more digits
	Message string `json:"message"`
}

// Registry is an http.Handler that is safe for concurrent use.
type Registry struct {
	mux *http.ServeMux

	mu       sync.Mutex          // guards the fields below
	schemas  map[string][]schema // by context, and then by id, from 1
	subjects map[string][]version
	requests int
}

// New returns an empty registry.
func New() *Registry {
	r := &Registry{mux: http.NewServeMux(), schemas: map[string][]schema{}, subjects: map[string][]version{}}
	r.handle("GET /schemas/ids/{id}", r.schemaLocked)
	r.handle("GET /schemas/guids/{guid}", r.guidLocked)
	r.handle("GET /subjects/{subject}/versions/{version}", r.versionLocked)
	r.handle("POST /subjects/{subject}", r.findLocked)
	r.handle("POST /subjects/{subject}/versions", func(request *http.Request, body schema) any {
		return r.addLocked(request.PathValue("subject"), body)
	})
	r.handle("GET /subjects", func(*http.Request, schema) any {
		return append([]string{}, slices.Sorted(maps.Keys(r.subjects))...)
	})
	r.handle("/associations/", func(*http.Request, schema) any { return []any{} })
	return r
}

// Add registers the next version of a subject, unless the subject already has the schema. The type is AVRO, PROTOBUF or
// JSON. Equal schemas have the same id. A subject such as :.eu:orders-value is in a context, which has its own ids.
func (r *Registry) Add(subject, schemaType, text string, refs ...Reference) (id int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.addLocked(subject, schema{schemaType, text, refs}).ID
}

// Requests returns the number of HTTP requests so far.
func (r *Registry) Requests() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests
}

// ServeHTTP responds to a request of the REST API.
func (r *Registry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	r.requests++
	r.mu.Unlock()
	r.mux.ServeHTTP(w, request)
}

func (r *Registry) handle(pattern string, respond func(*http.Request, schema) any) {
	r.mux.HandleFunc(pattern, func(w http.ResponseWriter, request *http.Request) {
		var body schema
		valid := request.Method != http.MethodPost || json.NewDecoder(request.Body).Decode(&body) == nil
		var response any = failure{42201, "Invalid schema"}
		r.mu.Lock()
		if valid {
			response = respond(request, body)
		}
		r.mu.Unlock()
		w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
		if f, ok := response.(failure); ok {
			w.WriteHeader(f.Code / 100)
		}
		_ = json.NewEncoder(w).Encode(response) // fails only if the client has left
	})
}

func (r *Registry) addLocked(subject string, s schema) version {
	if s.Type == "AVRO" {
		s.Type = "" // registries leave out the default type
	}
	context := contextPrefix.FindString(subject)
	if !slices.ContainsFunc(r.schemas[context], s.equal) {
		r.schemas[context] = append(r.schemas[context], s)
	}
	for _, v := range r.subjects[subject] {
		if v.equal(s) {
			return v
		}
	}
	v := version{s, subject, len(r.subjects[subject]) + 1, slices.IndexFunc(r.schemas[context], s.equal) + 1, s.guid()}
	r.subjects[subject] = append(r.subjects[subject], v)
	return v
}

// schemaLocked prefers a context in which the subject of the request has the id.
func (r *Registry) schemaLocked(request *http.Request, _ schema) any {
	id, _ := strconv.Atoi(request.PathValue("id"))
	subject := request.URL.Query().Get("subject")
	for _, context := range slices.Sorted(maps.Keys(r.schemas)) {
		for _, v := range r.subjects[context+subject] {
			if v.ID == id {
				return v
			}
		}
	}
	schemas := r.schemas[contextPrefix.FindString(subject)]
	if id < 1 || id > len(schemas) {
		return failure{40403, "Schema not found"}
	}
	return schemas[id-1]
}

func (r *Registry) guidLocked(request *http.Request, _ schema) any {
	for _, schemas := range r.schemas {
		for _, s := range schemas {
			if strings.EqualFold(s.guid(), request.PathValue("guid")) {
				return s
			}
		}
	}
	return failure{40403, "Schema not found"}
}

func (r *Registry) versionLocked(request *http.Request, _ schema) any {
	versions := r.subjects[request.PathValue("subject")]
	number, _ := strconv.Atoi(request.PathValue("version"))
	switch {
	case len(versions) == 0:
		return failure{40401, "Subject not found"}
	case request.PathValue("version") == "latest":
		return versions[len(versions)-1]
	case number < 1 || number > len(versions):
		return failure{40402, "Version not found"}
	}
	return versions[number-1]
}

func (r *Registry) findLocked(request *http.Request, body schema) any {
	for _, v := range r.subjects[request.PathValue("subject")] {
		if v.equal(body) {
			return v
		}
	}
	return failure{40403, "Schema not found"}
}
