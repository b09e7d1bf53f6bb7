package schema

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
)

// responseBytesMax leaves room for the escapes in a schema of the largest size.
const responseBytesMax = 4 * SchemaBytesMax

var (
	errNotFound    = errors.New("not found in the schema registry")
	errNoPath      = fmt.Errorf("%w; check its URL", errNotFound)
	errNotRegistry = fmt.Errorf("%w: its response is not that of a schema registry; check the URL", ErrUnavailable)
	errNoResponse  = fmt.Errorf("%w: it did not respond in time", ErrUnavailable)
	errForbidden   = fmt.Errorf("%w: it refused the login (HTTP 403); check the user and password, or the token, and their permissions", ErrUnavailable)
	errSchemaSize  = fmt.Errorf("the schema and its references exceed the limit of %d MiB", SchemaBytesMax>>20)
)

// Config says how to reach a registry.
type Config struct {
	URL            string // may have a path prefix and user:password@
	User, Password string // take precedence over the login in the URL
	Token          string // bearer token
	TLS            *tls.Config
}

// client uses a transport without an http.Client, so that it never follows a redirect.
type client struct {
	base          string // URL without credentials
	authorization string
	transport     *http.Transport
}

func newClient(config Config) (*client, error) {
	// No error repeats the URL, because it may contain a password. An unescaped slash moves a password into the path.
	u, err := url.Parse(config.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" ||
		strings.ContainsAny(config.URL, "?#") || strings.Contains(u.EscapedPath(), "@") {
		return nil, errors.New("the URL of the schema registry must have the form http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]")
	}
	password, _ := u.User.Password()
	password = cmp.Or(config.Password, password)
	user := cmp.Or(config.User, u.User.Username())
	u.User = nil
	c := &client{base: strings.TrimRight(u.String(), "/"), transport: &http.Transport{
		DialContext:            (&net.Dialer{Timeout: RequestTimeout}).DialContext,
		TLSClientConfig:        config.TLS.Clone(),
		TLSHandshakeTimeout:    RequestTimeout,
		IdleConnTimeout:        30 * time.Second,
		MaxConnsPerHost:        16,
		MaxResponseHeaderBytes: 64 << 10,
	}}
	switch {
	case config.TLS != nil && u.Scheme != "https":
		return nil, errors.New("the certificates for the schema registry need a URL with https://; change the URL, or leave them out")
	case user == "" && password != "":
		return nil, errors.New("the password for the schema registry needs a user")
	case user != "" && config.Token != "":
		return nil, errors.New("give either a user or a token for the schema registry, not both")
	case strings.ContainsFunc(config.Token, unicode.IsControl):
		return nil, errors.New("the token for the schema registry contains a line break or another control character")
	case user != "":
		c.authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
	case config.Token != "":
		c.authorization = "Bearer " + config.Token
	}
	return c, nil
}

// get never puts the body of a response into an error, because a proxy may repeat the credentials there.
func (c *client) get(ctx context.Context, path string, result any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, RequestTimeout, errNoResponse)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base+path, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "application/vnd.schemaregistry.v1+json, application/json")
	if c.authorization != "" {
		request.Header.Set("Authorization", c.authorization)
	}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("%w: %s", ErrUnavailable, brief(err.Error())))
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, responseBytesMax+1))
	switch status := response.StatusCode; {
	case err != nil:
		return cmp.Or(context.Cause(ctx), fmt.Errorf("%w: its response is incomplete", ErrUnavailable))
	case status == http.StatusNotFound && !bytes.Contains(body, []byte("4040")): // the API's error codes are 40401 to 40409
		return errNoPath
	case status == http.StatusNotFound || status == http.StatusUnprocessableEntity:
		return errNotFound
	case status == http.StatusForbidden:
		return errForbidden
	case status == http.StatusUnauthorized:
		return fmt.Errorf("%w: it refused the login (HTTP %d); check the user and password, or the token", ErrUnavailable, status)
	case status/100 == 3:
		return fmt.Errorf("%w: it responded with a redirect (HTTP %d); configure its final URL", ErrUnavailable, status)
	case status != http.StatusOK:
		return fmt.Errorf("%w: it responded with HTTP %d", ErrUnavailable, status)
	case len(body) > responseBytesMax:
		return fmt.Errorf("%w: its response exceeds the limit of %d MiB", ErrUnavailable, responseBytesMax>>20)
	case json.Unmarshal(body, result) != nil:
		return errNotRegistry
	}
	return nil
}

// A document is a schema as the registry returns it.
type document struct {
	ID         int
	GUID       string
	Subject    string // with its context
	SchemaType string
	Schema     string
	References []reference
}

type reference struct {
	Name, Subject string
	Version       int
}

func (c *client) document(ctx context.Context, path string) (*document, error) {
	var doc document
	if err := c.get(ctx, path, &doc); err != nil {
		return nil, err
	}
	if doc.Schema == "" {
		return nil, errNotRegistry
	}
	return &doc, nil
}

func (c *client) version(ctx context.Context, subject string, number int, parameters string) (*document, error) {
	version := "latest"
	if number > 0 {
		version = strconv.Itoa(number)
	}
	// Escaping is not enough, because some proxies unescape a path before they resolve its dots.
	parts := strings.FieldsFunc(subject, func(r rune) bool { return r == '/' || r == '\\' || r == ';' })
	if len(parts) == 0 || subject == "." || slices.Contains(parts, "..") {
		return nil, fmt.Errorf("%q cannot be the name of a subject", brief(subject))
	}
	doc, err := c.document(ctx, "/subjects/"+url.PathEscape(subject)+"/versions/"+version+parameters)
	if err != nil {
		return nil, fmt.Errorf("subject %q, version %s: %w", brief(subject), version, err)
	}
	doc.Subject = inContextOf(subject, cmp.Or(doc.Subject, subject))
	return doc, nil
}

// splitSubject separates a context such as ":.eu:" from the rest of a subject.
func splitSubject(subject string) (prefix, name string) {
	if rest, ok := strings.CutPrefix(subject, ":."); ok {
		if _, name, ok := strings.Cut(rest, ":"); ok {
			return strings.TrimSuffix(subject, name), name
		}
	}
	return "", subject
}

// SubjectName returns a subject without its context.
func SubjectName(subject string) string {
	_, name := splitSubject(subject)
	return name
}

// inContextOf gives a subject that names no context the context of its parent.
func inContextOf(parent, subject string) string {
	if SubjectName(subject) != subject {
		return subject
	}
	prefix, _ := splitSubject(parent)
	return prefix + subject
}

// query encodes the pairs of names and values that have a value.
func query(pairs ...string) string {
	values := url.Values{}
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			values.Set(pair[0], pair[1])
		}
	}
	return strings.TrimSuffix("?"+values.Encode(), "?")
}

// byKey sends the subject with an id, as Confluent's deserializers do, so that the registry searches its contexts.
func (c *client) byKey(ctx context.Context, key schemaKey, format string) (*document, error) {
	if key.guid != "" {
		return c.document(ctx, "/schemas/guids/"+key.guid+query("format", format))
	}
	path := "/schemas/ids/" + strconv.Itoa(key.id)
	doc, err := c.document(ctx, path+query("subject", key.subject, "format", format))
	isPlainSubject := key.subject != "" && SubjectName(key.subject) == key.subject
	if IsNotFound(err) && isPlainSubject { // a registry may insist that the subject has the schema
		return c.document(ctx, path+query("format", format))
	}
	if err != nil {
		return nil, err
	}
	if doc.Subject == "" && isPlainSubject && len(doc.References) > 0 {
		doc.Subject, err = c.findSubject(ctx, path, key.subject)
	} else if key.subject != "" && !isPlainSubject {
		doc.Subject = inContextOf(key.subject, cmp.Or(doc.Subject, key.subject))
	}
	return doc, err
}

// findSubject returns a subject with the context in which it has a schema, for registries that leave it out of a document.
// It returns "" if the registry does not offer this request, or the subject does not have the schema.
func (c *client) findSubject(ctx context.Context, schemaPath, subject string) (string, error) {
	var versions []reference
	err := c.get(ctx, schemaPath+"/versions"+query("subject", subject), &versions)
	if errors.Is(err, errNotFound) || errors.Is(err, errNotRegistry) || errors.Is(err, errForbidden) {
		return "", nil
	}
	for _, v := range versions {
		if SubjectName(v.Subject) == subject {
			return v.Subject, nil
		}
	}
	return "", err
}

// fetch fills a bundle. It requests the document of the schema unless that is given.
func (c *client) fetch(ctx context.Context, b *bundle, key schemaKey, doc *document) (_ *document, err error) {
	if doc == nil {
		if doc, err = c.byKey(ctx, key, b.format); err != nil {
			return nil, err
		}
	}
	return doc, c.collect(ctx, b, "", doc)
}

type source = recordjson.Source

// A bundle collects a schema and its references. Each source comes after those that it refers to, unless they form a cycle.
type bundle struct {
	format  string // to request; empty for text
	sources []source
	seen    []reference
	bytes   int
}

func (c *client) collect(ctx context.Context, b *bundle, name string, doc *document) error {
	b.bytes += len(name) + len(doc.Schema)
	if b.bytes > SchemaBytesMax {
		return errSchemaSize
	}
	for _, ref := range doc.References {
		ref.Subject = inContextOf(doc.Subject, ref.Subject)
		if slices.Contains(b.seen, ref) {
			continue
		}
		b.seen = append(b.seen, ref)
		if max(len(b.seen), len(doc.References)) > ReferencesMax {
			return fmt.Errorf("the schema exceeds the limit of %d references", ReferencesMax)
		}
		target, err := c.version(ctx, ref.Subject, ref.Version, query("format", b.format))
		if errors.Is(err, errNotFound) {
			target, err = c.version(ctx, ref.Subject, ref.Version, query("deleted", "true", "format", b.format))
		}
		if err != nil {
			return fmt.Errorf("reference to %w", err)
		}
		if err := c.collect(ctx, b, ref.Name, target); err != nil {
			return err
		}
	}
	b.sources = append(b.sources, source{Name: name, Text: doc.Schema})
	return nil
}
