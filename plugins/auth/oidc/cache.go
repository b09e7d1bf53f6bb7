package oidc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/internal/config/oauthflow"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/auth"
)

const (
	refreshPeriod = time.Hour
	probeTimeout  = 2500 * time.Millisecond

	// Anyone can send a token with an unknown key, so the downloads that logins cause have a rate limit.
	demandBurst  = 5
	demandPeriod = 3 * time.Second
)

var retryBackoff = backoff.Backoff{Min: time.Second, Max: time.Minute, Jitter: 0.2}

// round numbers the attempts to download a provider's keys, from 1.
type round int64

// state is an immutable snapshot of a keyCache.
type state struct {
	keySet
	keysRound       round // that downloaded keySet; 0: it is from the file
	begun, finished round
	downloadErr     error       // the failure of the last round
	skipped         skippedKeys // the keys that the last request has skipped
	fileErr         error
	replaced        chan struct{} // closed when there is a newer state
}

// keyCache keeps the keys of one provider current.
type keyCache struct {
	provider remote
	file     keyFile
	log      *slog.Logger

	state    atomic.Pointer[state] // written only by run
	demands  chan struct{}         // requests a round within the rate limit
	probes   chan struct{}         // requests a round at once
	waiters  chan struct{}         // has an item for each login that waits for a round
	failures failures
}

func newKeyCache(p Provider, o Options) *keyCache {
	c := &keyCache{
		provider: remote{p, o.Transport},
		file:     keyFile{o.Dir, fileHeader{fileVersion, p.Issuer, p.JWKSURL}},
		log:      o.Logger.With("provider", p.Name),
		demands:  make(chan struct{}, 1),
		probes:   make(chan struct{}, 1),
		waiters:  make(chan struct{}, waitersMax),
	}
	stored, err := c.file.load()
	c.state.Store(&state{keySet: stored, fileErr: err, replaced: make(chan struct{})})
	return c
}

func (c *keyCache) update(change func(*state)) {
	old := c.state.Load()
	next := *old
	next.replaced = make(chan struct{})
	change(&next)
	c.state.Store(&next)
	close(old.replaced)
}

// await returns the first state that satisfies a condition, or the current state after the timeout.
func (c *keyCache) await(ctx context.Context, timeout time.Duration, condition func(*state) bool) *state {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		s := c.state.Load()
		if condition(s) || ctx.Err() != nil {
			return s
		}
		select {
		case <-s.replaced:
		case <-ctx.Done():
		}
	}
}

func (c *keyCache) run(ctx context.Context) {
	limiter := rate.NewLimiter(rate.Every(demandPeriod), demandBurst)
	for failedRounds := 0; ctx.Err() == nil; {
		// This round serves all earlier requests.
		tryReceive(c.demands)
		tryReceive(c.probes)
		c.update(func(s *state) { s.begun++ })
		err := c.download(ctx)
		if ctx.Err() != nil {
			return
		}
		c.finishRound(err)
		pause := refreshPeriod
		if err != nil || c.state.Load().fileErr != nil {
			failedRounds++
			pause = retryBackoff.Pause(failedRounds)
		} else {
			failedRounds = 0
		}
		if c.pause(ctx, pause, c.demands) {
			c.pause(ctx, limiter.Reserve().Delay(), nil)
		}
	}
}

// pause ends early for a probe or a demand.
func (c *keyCache) pause(ctx context.Context, d time.Duration, demands <-chan struct{}) (isDemanded bool) {
	select {
	case <-demands:
		return true
	case <-c.probes:
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}

// download publishes the keys as soon as it has them, so that logins wait neither for the disk nor for other requests.
func (c *keyCache) download(ctx context.Context) (err error) {
	p, found := c.provider, c.state.Load().Endpoints
	if p.JWKSURL == "" {
		found, err = p.discover(ctx)
		if err != nil {
			return err
		}
	}
	keys, skipped, err := p.downloadKeys(ctx, cmp.Or(p.JWKSURL, found.KeysURL))
	c.update(func(s *state) { s.skipped = skipped })
	if err != nil {
		return err
	}
	c.update(func(s *state) {
		s.keySet = keySet{Downloaded: time.Now(), Keys: keys, Endpoints: found}
		s.keysRound = s.begun
	})
	if p.JWKSURL != "" && p.allowsBrowser() {
		found, err = p.discover(ctx)
		if err != nil {
			return fmt.Errorf("find the endpoints for browsers (browser: false turns this off): %w", err)
		}
		c.update(func(s *state) { s.Endpoints = found })
	}
	return nil
}

// finishRound stores new keys, and logs the start and the end of a problem.
func (c *keyCache) finishRound(downloadErr error) {
	before := c.state.Load()
	fileErr := before.fileErr
	if before.keysRound == before.begun {
		fileErr = c.file.store(before.keySet)
	}
	c.update(func(s *state) {
		s.finished = s.begun
		s.downloadErr, s.fileErr = downloadErr, fileErr
	})
	switch {
	case downloadErr != nil && before.downloadErr == nil:
		c.log.Warn("a download from the identity provider has failed; will retry", "error", before.explain(downloadErr))
	case downloadErr == nil && before.downloadErr != nil:
		c.log.Info("the identity provider is available again")
	}
	if fileErr != nil && (before.fileErr == nil || before.finished == 0) {
		c.log.Warn("the keys of the identity provider are not stored", "error", fileErr)
	}
}

func (c *keyCache) describe(ctx context.Context, probe bool) auth.Provider {
	s := c.state.Load()
	downloadErr := s.downloadErr
	if probe {
		earlier := s.begun
		trySend(c.probes)
		s = c.await(ctx, probeTimeout, func(s *state) bool { return s.finished > earlier })
		downloadErr = s.downloadErr
		if s.finished <= earlier && downloadErr == nil {
			downloadErr = fmt.Errorf("the provider did not respond within %v", probeTimeout)
		}
	}
	var problems []string
	if downloadErr != nil || !s.isUsable() {
		problems = append(problems, s.explain(downloadErr).Error())
	}
	if s.fileErr != nil {
		problems = append(problems, s.fileErr.Error())
	}
	browser, err := s.browser(c.provider.Provider)
	if err != nil {
		problems = append(problems, err.Error())
	}
	cli, err := c.provider.cliClient(browser)
	if err != nil {
		problems = append(problems, err.Error())
	}
	problems = append(problems, s.skipped.unreadable...)
	return auth.Provider{
		Name: c.provider.Name, Issuer: c.provider.Issuer, Problem: strings.Join(problems, "; "), Unusable: !s.isUsable(),
		Note: strings.Join(s.skipped.unneeded, "; "), KeysDownloaded: s.Downloaded, Browser: browser, CLI: cli,
	}
}

var errPending = errors.New("the download of the keys is pending")

// explain adds the effect on logins to the error of a download. Without an error, the download is pending.
func (s keySet) explain(err error) error {
	err = cmp.Or(err, errPending)
	switch {
	case s.isUsable():
		return fmt.Errorf("%w; the stored keys work until %s", err, formatTime(s.expiry()))
	case len(s.Keys) > 0:
		return fmt.Errorf("%w; the stored keys expired at %s", err, formatTime(s.expiry()))
	}
	return fmt.Errorf("%w; there are no stored keys", err)
}

// browser returns nil if the provider offers no such login.
func (s keySet) browser(p Provider) (*auth.Browser, error) {
	e := s.Endpoints
	if !p.allowsBrowser() || !s.isUsable() || e.AuthURL == "" || e.TokenURL == "" {
		return nil, nil
	}
	if err := cmp.Or(oauthflow.CheckURL(e.AuthURL), oauthflow.CheckURL(e.TokenURL)); err != nil {
		return nil, fmt.Errorf("browsers cannot log in: %w", err)
	}
	return &auth.Browser{
		AuthURL: e.AuthURL, TokenURL: e.TokenURL, ClientID: p.ClientID, Scopes: slices.Clone(p.Scopes),
		UsesIDToken: p.acceptsIDToken(p.ClientID), HasSecret: p.ClientSecretFile != "",
	}, nil
}

// cliClient returns nil unless trunkline login has its own client. After an error, the client lacks its secret.
func (p Provider) cliClient(console *auth.Browser) (_ *auth.Browser, err error) {
	if console == nil || p.CLIClientID == "" {
		return nil, nil
	}
	cli := *console
	cli.ClientID = p.CLIClientID
	cli.UsesIDToken = p.acceptsIDToken(p.CLIClientID)
	cli.HasSecret = p.CLIClientSecretFile != ""
	if cli.HasSecret {
		cli.PublicSecret, err = secretfile.Read("auth.oidc.cli_client_secret_file", p.CLIClientSecretFile, secretfile.LineBytesMax)
	}
	return &cli, err
}

func trySend(c chan<- struct{}) bool {
	select {
	case c <- struct{}{}:
		return true
	default:
		return false
	}
}

func tryReceive(c <-chan struct{}) {
	select {
	case <-c:
	default:
	}
}
