package savedlogin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
)

const (
	// refreshLeadMax limits how long before its expiry a token is refreshed.
	refreshLeadMax = 5 * time.Minute
	// outagePauseMax limits the time for which commands use a valid token without waiting for a failed provider again.
	outagePauseMax = time.Minute
	// retryPause is the least time between a failed refresh and the next refresh of the same process.
	retryPause = 5 * time.Second
)

// ErrEnded means that only a new login with the browser helps.
var ErrEnded = errors.New("the saved login has ended")

type failedRefresh struct {
	time time.Time
	err  error
}

// SetToken stores a new token, and schedules its refresh.
func (l *Login) SetToken(t oauthflow.Token) {
	l.Token = t.Secret
	l.RefreshToken = cmp.Or(t.Refresh, l.RefreshToken)
	l.Expiry = t.Expiry
	remaining := l.remaining()
	l.RefreshAt = time.Now().Add(remaining - min(remaining/2, refreshLeadMax))
}

// remaining returns the time until the token expires. A token with an unknown expiry always has a minute left.
func (l *Login) remaining() time.Duration {
	if l.Expiry.IsZero() {
		return time.Minute
	}
	return time.Until(l.Expiry)
}

// Fresh returns the login with a valid token, after a refresh if that is due. A failed refresh is an error only if the
// token has expired.
func (f *File) Fresh(ctx context.Context) (*Login, error) {
	l, isDue, err := f.loadDue()
	if !isDue {
		return l, err
	}
	timeout := lockTimeout
	if l.remaining() > lockTimeout { // the token outlasts the refresh of another command
		timeout = 0
	}
	refreshed, err := f.refresh(ctx, timeout)
	switch {
	case err == nil, errors.Is(err, ErrEnded):
		return refreshed, err
	case l.remaining() > 0:
		return l, nil
	case errors.Is(err, oauthflow.ErrRefused):
		return nil, fmt.Errorf("%w: %w", ErrEnded, err)
	}
	return nil, fmt.Errorf("refresh the expired token at provider %s: %w", l.Provider.Name, err)
}

func (f *File) loadDue() (_ *Login, isDue bool, _ error) {
	l, err := f.Load()
	if l == nil {
		return nil, false, cmp.Or(err, ErrEnded)
	}
	return l, !time.Now().Before(l.RefreshAt), nil
}

func (f *File) refresh(ctx context.Context, lockWait time.Duration) (*Login, error) {
	lock, err := f.lock(ctx, lockWait)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	l, isDue, err := f.loadDue()
	if !isDue { // another command was faster
		return l, err
	}
	if last := f.failure.Load(); last != nil && time.Since(last.time) < retryPause {
		return nil, last.err
	}
	// A cancelled request would lose the new refresh token. Refresh has a deadline of its own.
	token, err := oauthflow.Client{Login: l.Provider}.Refresh(context.WithoutCancel(ctx), l.RefreshToken)
	if err != nil {
		f.failure.Store(&failedRefresh{time.Now(), err})
		l.RefreshAt = time.Now().Add(min(l.remaining()/2, outagePauseMax))
		return nil, errors.Join(err, f.saveLocked(l))
	}
	l.SetToken(token)
	return l, f.saveLocked(l)
}
