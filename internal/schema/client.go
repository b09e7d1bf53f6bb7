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
)

// responseBytesMax leaves room for the escapes in a schema of the largest size.
const responseBytesMax = 4 * SchemaBytesMax

var (
	errNotFound    = errors.New("not found in the schema registry")
	errNoPath      = fmt.Errorf("%w; check its URL", errNotFound)
	errNotRegistry = fmt.Errorf("%w: its response is not that of a schema registry; check the URL", ErrUnavailable)
	errNoResponse  = fmt.Errorf("%w: it did not respond in time", ErrUnavailable)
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
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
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

func (c *client) version(ctx context.Context, subject string, number int, query string) (*document, error) {
	version := "latest"
	if number > 0 {
		version = strconv.Itoa(number)
	}
	// Escaping is not enough, because some proxies unescape a path before they resolve its dots.
	parts := strings.FieldsFunc(subject, func(r rune) bool { return r == '/' || r == '\\' || r == ';' })
	if len(parts) == 0 || subject == "." || slices.Contains(parts, "..") {
		return nil, fmt.Errorf("%q cannot be the name of a subject", brief(subject))
	}
	doc, err := c.document(ctx, "/subjects/"+url.PathEscape(subject)+"/versions/"+version+query)
	if err != nil {
		return nil, fmt.Errorf("subject %q, version %s: %w", brief(subject), version, err)
	}
	return doc, nil
}

// A source is the text of a schema, with the name under which other schemas refer to it.
type source struct{ name, text string }

// A bundle collects a schema and its references. Each source comes after those that it refers to, unless they form a cycle.
type bundle struct {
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
		if slices.Contains(b.seen, ref) {
			continue
		}
		b.seen = append(b.seen, ref)
		if max(len(b.seen), len(doc.References)) > ReferencesMax {
			return fmt.Errorf("the schema exceeds the limit of %d references", ReferencesMax)
		}
		target, err := c.version(ctx, ref.Subject, ref.Version, "")
		if errors.Is(err, errNotFound) {
			target, err = c.version(ctx, ref.Subject, ref.Version, "?deleted=true")
		}
		if err != nil {
			return fmt.Errorf("reference to %w", err)
		}
		if err := c.collect(ctx, b, ref.Name, target); err != nil {
			return err
		}
	}
	b.sources = append(b.sources, source{name, doc.Schema})
	return nil
}
