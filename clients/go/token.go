package trunkline

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
)

// TokenBytesMax is the size of the longest token that servers accept.
const TokenBytesMax = 32 << 10

// tokenTimeout limits a call of the function of WithTokenFunc.
const tokenTimeout = 10 * time.Second

// WithTokenFunc logs in with tokens that expire, such as those of an identity provider. The client calls get for each new
// connection to a server that has users. It calls get again whenever half of the remaining time of a connection's login
// has passed, and renews the login without interrupting the connection.
//
// get is called concurrently, and should reuse a token until shortly before its expiry. It must return when its context
// ends, which is after at most 10 seconds. The client retries after an error, as for an unreachable server, unless the
// error matches ErrNotAuthenticated. White space around the token is ignored.
func WithTokenFunc(get func(context.Context) (string, error)) Option {
	return func(o *options) {
		if get == nil {
			o.err = invalid("the token function is nil")
		}
		o.login.credentials = nil
		o.login.token = get
		o.login.tokenWorked = new(atomic.Bool)
	}
}

// WithTokenUser chooses the user if the groups in a token match several users. It has no effect on other credentials, or
// on the tokens that UserToken creates.
func WithTokenUser(name string) Option { return func(o *options) { o.login.tokenUser = name } }

// IsServerToken reports whether a token has the form of those that UserToken creates, which belong to one user and never expire.
func IsServerToken(token string) bool { return strings.HasPrefix(token, "tl_") }

type recipientKey struct{}

// TokenRecipient returns the greeting of the server that is about to receive a token, given the context that the function
// of WithTokenFunc was called with. ok is false for a renewal, because that server has already received a token.
func TokenRecipient(ctx context.Context) (_ ServerInfo, ok bool) {
	info, ok := ctx.Value(recipientKey{}).(ServerInfo)
	return info, ok
}

// freshToken calls the function of WithTokenFunc, and checks that its result fits into an AUTH.
func (l *login) freshToken(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	token, err := l.token(ctx)
	token = strings.TrimSpace(token)
	switch {
	case errors.Is(err, ErrNotAllowed):
		return "", err
	case errors.Is(err, ErrNotAuthenticated):
		return "", fmt.Errorf("%w: %w", ErrNotAllowed, err)
	case err != nil:
	case strings.ContainsAny(token, " \t\r\n"):
		err = errors.New("the token contains white space")
	default:
		err = checkTokenSize(token)
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", fault.ErrNoToken, err)
	}
	return token, nil
}

// isStale reports whether a refused token is from a function that has worked before, and has expired. Its source is then
// probably late, for example during an outage of the provider.
func (l *login) isStale(token string) bool {
	const clockTolerance = 2 * time.Second
	expiry, _ := expiredAt(token)
	isFromFunc := l.token != nil && l.credentials == nil
	return isFromFunc && l.tokenWorked.Load() && !expiry.IsZero() && time.Until(expiry) < clockTolerance
}

func checkTokenSize(token string) error {
	if token == "" {
		return errors.New("the token is empty")
	}
	if len(token) > TokenBytesMax {
		return fmt.Errorf("the token has %d bytes, and the limit is 32 KiB", len(token))
	}
	return nil
}

// expiredAt returns the expiry of a JWT and whether that is in the past. It only explains a refusal, because servers do not
// name the failed check to a client that has not logged in.
func expiredAt(token string) (_ time.Time, hasExpired bool) {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return time.Time{}, false
	}
	var claims struct {
		Expiry float64 `json:"exp"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil || claims.Expiry <= 0 {
		return time.Time{}, false
	}
	expiry := time.Unix(int64(claims.Expiry), 0).UTC()
	return expiry, !expiry.After(time.Now())
}
