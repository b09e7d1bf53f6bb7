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
		return nil, &trunkline.ServerError{Code: refusal.Code, Text: refusal.What() + "; " + t.loginAdvice(refusal)}
	}
	return c, t.explainTLS(err)
}

// Providers lists the server's identity providers, without a login.
func (t *Target) Providers(ctx context.Context) (*trunkline.ProviderList, error) {
	list, err := trunkline.Providers(ctx, t.URL, t.Options...)
	return list, t.explainTLS(err)
}

// UserChoices returns the users that a server has named in refusing a token which matches several users.
func UserChoices(err error) []string {
	if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok {
		if _, names, ok := strings.Cut(refusal.What(), "several users: "); ok {
			return strings.Split(names, ", ")
		}
	}
	return nil
}

func (t *Target) loginAdvice(refusal error) string {
	switch {
	case t.saved != nil:
		return logInAgain(t.saved)
	case len(UserChoices(refusal)) > 0:
		return "choose one with --user NAME"
	case t.hasProviderToken:
		return "check " + t.origin + ", or get a new token. An administrator finds the failed check with trunkline user test-token"
	case strings.HasPrefix(t.origin, "the certificate"):
		return "check " + t.origin + ": a user must have its name, and the server must have its CA certificate in tls.ca_file"
	case t.origin != "":
		return "check " + t.origin + ", or ask an administrator. On the server's machine, trunkline user passwd NAME --data DIR sets a new password"
	}
	return "log in with trunkline login, --user NAME, TRUNKLINE_TOKEN or a context, as trunkline help login explains"
}

// explainTLS replaces the advice of a TLS error, and returns any other error unchanged.
func (t *Target) explainTLS(err error) error {
	failure, ok := errors.AsType[*trunkline.TLSError](err)
	if !ok {
		return err
	}
	_, unknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, noRoots := errors.AsType[x509.SystemRootsError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case unknown && t.tls.CAFile != "":
		failure.Fix = "that CA is not in " + t.tls.CAFile + ", so name its certificate with --ca-file"
	case unknown, noRoots:
		failure.Fix = "name the certificate of that CA with --ca-file or TRUNKLINE_CA_FILE"
	case plain:
		failure.Fix = "leave out --tls-first and TRUNKLINE_TLS_FIRST"
	}
	if t.saved != nil {
		failure.Fix += ". The TLS settings of trunkline login apply until trunkline logout"
	}
	return failure
}

// Beside returns the target of a second connection to the server of c.
func Beside(c *trunkline.Client) *Target {
	return &Target{URL: c.Address(), Options: []trunkline.Option{trunkline.WithLoginOf(c)}}
}
