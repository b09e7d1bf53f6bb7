package trunkline

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// Option changes how Dial connects.
type Option func(*options)

// options are immutable once Dial has read them.
type options struct {
	link.Options
	name        string
	rack        string
	dial        func(ctx context.Context, network, address string) (net.Conn, error)
	onAsync     func(error)
	hooks       Hooks
	metadataAge time.Duration
	login       login
	providers   *ProviderList // set by Providers, whose connection fills it instead of logging in
	err         error         // of an option whose argument is not valid
}

const (
	inFlightBytesDefault = 4 << 20
	pingIntervalDefault  = 30 * time.Second
	writeTimeoutDefault  = 60 * time.Second
	// requestOverhead is added to the bytes of each publish in flight, for the memory that the client needs per
	// request. So the limit in bytes also limits the number of empty records.
	requestOverhead    = 64
	controlLineDefault = 4096
	// The first pause is too short for people to notice. The longest is short enough to find a returning server soon.
	backoffLeast       = 50 * time.Millisecond
	backoffMost        = 2 * time.Second
	metadataAgeDefault = 10 * time.Second
)

func newOptions(opts []Option) *options {
	dialer := net.Dialer{}
	o := &options{
		Options: link.Options{
			Errors:        maker{},
			InFlightBytes: inFlightBytesDefault,
			ControlLine:   controlLineDefault,
			PingInterval:  pingIntervalDefault,
			WriteTimeout:  writeTimeoutDefault,
			Backoff:       backoff.Backoff{Min: backoffLeast, Max: backoffMost, Jitter: 0.5},
			Log:           slog.New(slog.DiscardHandler),
		},
		dial:        dialer.DialContext,
		onAsync:     func(error) {},
		metadataAge: metadataAgeDefault,
	}
	o.Connected = func(purpose, address string, tries int) {
		if hook := o.hooks.Connected; hook != nil {
			hook(Connected{Purpose: purpose, Address: address, Tries: tries})
		}
	}
	o.Disconnected = func(purpose, address string, err error) {
		if hook := o.hooks.Disconnected; hook != nil {
			hook(Disconnected{Purpose: purpose, Address: address, Err: err})
		}
	}
	o.Refused = func(err error) {
		if hook := o.hooks.Refused; hook != nil {
			hook(err)
		}
	}
	for _, opt := range opts {
		opt(o)
	}
	return o
}

// WithName sets the connection's name, which the server can show.
func WithName(name string) Option { return func(o *options) { o.name = name } }

// WithDialer opens connections with dial instead of net.Dialer.
func WithDialer(dial func(ctx context.Context, network, address string) (net.Conn, error)) Option {
	return func(o *options) { o.dial = dial }
}

// WithInFlightBytes limits the bytes that Publish has sent without an answer, 4 MiB by default. At the limit, Publish
// waits. A record larger than n is sent when no other is in flight.
func WithInFlightBytes(n int) Option { return func(o *options) { o.InFlightBytes = max(n, 1) } }

// WithPingInterval sets how long the server may be silent before it gets a PING, 30 s by default. After two unanswered
// PINGs the client closes the connection. A Producer closes its connection to a leader of partitions after two
// intervals without a request.
func WithPingInterval(d time.Duration) Option {
	return func(o *options) { o.PingInterval = max(d, time.Millisecond) }
}

// WithBackoff sets the pauses between attempts to connect or to repeat a failed request. The first pause has the length
// least. Each further pause is twice as long, up to the length most. Each is shortened at random by up to half, so that
// the clients of one server do not return at the same time. The default is 50 ms to 2 s.
func WithBackoff(least, most time.Duration) Option {
	return func(o *options) {
		o.Backoff.Min = max(least, time.Millisecond)
		o.Backoff.Max = max(most, o.Backoff.Min)
	}
}

// WithoutRetry turns all retries off. A connection that ends is not replaced, and failed requests are returned to the
// caller.
func WithoutRetry() Option { return func(o *options) { o.Once = true } }

// WithMetadataAge sets how old the client's metadata of a topic may become before it is requested again, 10 s by
// default. Consumers and resumed subscriptions use it to notice new partitions. The server notifies producers of new
// partitions. In a cluster, producers and consumers also use it to notice new leaders. While requests for a
// replicated partition fail or are overdue, they ask several brokers for its leader without waiting for this time.
func WithMetadataAge(d time.Duration) Option {
	return func(o *options) { o.metadataAge = max(d, time.Millisecond) }
}

// WithErrorHandler sets a function for errors that belong to no request. These are *ServerErrors with Async set, and
// the error that ended the client's own link, unless the client closed it. f runs on the link's reader and must not
// block. Subscriptions report their errors through their iterator.
func WithErrorHandler(f func(error)) Option { return func(o *options) { o.onAsync = f } }

// WithLogger logs connections that end and return, at levels Info and Warn, and retries at level Debug. By default, the
// client does not log.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.Log = l } }

// WithHooks sets functions that the client calls at certain events, for metrics and traces.
func WithHooks(h Hooks) Option { return func(o *options) { o.hooks = h } }
