package target

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Addresses returns the addresses of the target's servers, or the error for which the client refuses its URL or files.
func (t *Target) Addresses() (all []string, _ error) {
	note := func(_ context.Context, _, at string) (net.Conn, error) {
		all = append(all, at)
		return nil, errors.New("not dialled")
	}
	if _, err := trunkline.Dial(context.Background(), t.URL,
		append(slices.Clip(t.Options), trunkline.WithDialer(note))...); errors.Is(err, trunkline.ErrInvalid) {
		return nil, err
	}
	return all, nil
}

// Dial connects once. The advice in its errors names flags instead of the options of the Go client.
func (t *Target) Dial(ctx context.Context, opts ...trunkline.Option) (*trunkline.Client, error) {
	c, err := trunkline.Dial(ctx, t.URL, slices.Concat(t.Options, opts, []trunkline.Option{trunkline.WithName("trunkline-cli")})...)
	if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok && errors.Is(err, trunkline.ErrNotAuthenticated) {
		fix := "log in with --user NAME, TRUNKLINE_TOKEN or a context, as trunkline help login explains"
		if strings.HasPrefix(t.origin, "the certificate") {
			fix = "check " + t.origin + ": a user must have its name, and the server must have its CA certificate in tls.ca_file"
		} else if t.origin != "" {
			fix = "check " + t.origin + ", or ask an administrator. On the server's machine, trunkline user passwd NAME --data DIR sets a new password"
		}
		return nil, &trunkline.ServerError{Code: refusal.Code, Text: refusal.What() + "; " + fix}
	}
	failure, ok := errors.AsType[*trunkline.TLSError](err)
	if !ok {
		return c, err
	}
	_, unknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, noRoots := errors.AsType[x509.SystemRootsError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case unknown && t.caFile != "":
		failure.Fix = "that CA is not in " + t.caFile + ", so name its certificate with --ca-file"
	case unknown, noRoots:
		failure.Fix = "name the certificate of that CA with --ca-file or TRUNKLINE_CA_FILE"
	case plain:
		failure.Fix = "leave out --tls-first and TRUNKLINE_TLS_FIRST"
	}
	return nil, failure
}

// Beside returns the target of a second connection to the server of c.
func Beside(c *trunkline.Client) *Target {
	return &Target{URL: c.Address(), Options: []trunkline.Option{trunkline.WithLoginOf(c)}}
}
