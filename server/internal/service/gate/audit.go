package gate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Audit writes the lines of the server's log whose message is "audit". The handlers of the log escape all values. The
// level of the log hides none of these lines.
type Audit struct {
	log *slog.Logger
	// Each kind has its own limit, so that a flood of failures hides no change, and no user hides those of another.
	refusals, logins *kind
	changes          *sync.Map // of *kind, by user
	admissions       *admissions
	onFailedLogin    *atomic.Pointer[func(Actor)]
}

// admissions remembers the recorded logins, because every HTTP request logs in. It starts again after admissionsTime or
// admissionsMax logins, which only repeats lines.
type admissions struct {
	kind
	mu    sync.Mutex
	seen  map[admission]bool // guarded by mu
	until time.Time          // guarded by mu
}

type admission struct {
	user, host string
	secretHash [sha256.Size]byte
}

const (
	admissionsTime = time.Hour
	admissionsMax  = 10_000
)

func (a *admissions) add(login admission) (isNew bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := time.Now(); now.After(a.until) || len(a.seen) >= admissionsMax {
		a.seen = make(map[admission]bool)
		a.until = now.Add(admissionsTime)
	}
	isNew = !a.seen[login]
	a.seen[login] = true
	return isNew
}

type kind struct {
	event   string
	limit   *rate.Limiter
	total   atomic.Int64
	leftOut atomic.Int64 // since the last report
}

// Lines per second, and at once.
const (
	changeRate, changeBurst   = 100, 10_000
	failureRate, failureBurst = 5, 50
)

func newAudit(log *slog.Logger) Audit {
	return Audit{
		log:           log,
		changes:       new(sync.Map),
		onFailedLogin: new(atomic.Pointer[func(Actor)]),
		admissions:    &admissions{kind: kind{event: "login", limit: rate.NewLimiter(changeRate, changeBurst)}},
		refusals:      &kind{event: "refused", limit: rate.NewLimiter(failureRate, failureBurst)},
		logins:        &kind{event: "login failed", limit: rate.NewLimiter(failureRate, failureBurst)},
	}
}

// Actor is the client that a line names.
type Actor struct {
	User, Address string
	Identity      string // see Login; may be empty
}

// Changed records an administrative request, whose text must have no secret. failure is empty after a success.
func (a Audit) Changed(by Actor, request string, failure errcode.Code) {
	k, _ := a.changes.LoadOrStore(by.User, &kind{event: "request", limit: rate.NewLimiter(changeRate, changeBurst)})
	a.record(k.(*kind), by, "request", errcode.Clean(request), "outcome", cmp.Or(string(failure), "OK"))
}

// Refused records a request that lacks a permission.
func (a Audit) Refused(by Actor, err *errcode.Error) {
	a.record(a.refusals, by, "reason", errcode.Clean(err.What))
}

// OnFailedLogin makes the audit call report for each failed login, also if the log leaves it out. report must not block.
func (a Audit) OnFailedLogin(report func(Actor)) { a.onFailedLogin.Store(&report) }

func (a Audit) loginFailed(by Actor, details ...any) {
	a.record(a.logins, by, details...)
	if report := a.onFailedLogin.Load(); report != nil {
		(*report)(by)
	}
}

// admitted records a login through the auth plugin, unless it repeats a recent login from the same host.
func (a Audit) admitted(by Actor, secretHash [sha256.Size]byte, details ...any) {
	host, _, _ := net.SplitHostPort(by.Address)
	if a.admissions.add(admission{by.User, host, secretHash}) {
		a.record(&a.admissions.kind, by, details...)
	}
}

// reportPause is how long after the first line that is left out their number is logged.
const reportPause = time.Second

func (a Audit) record(k *kind, by Actor, details ...any) {
	if by.Identity != "" {
		details = append([]any{"identity", by.Identity}, details...)
	}
	if k.total.Add(1); k.limit.Allow() {
		a.write(slog.LevelInfo, append([]any{"event", k.event, "user", by.User, "address", by.Address}, details...)...)
	} else if k.leftOut.Add(1) == 1 {
		time.AfterFunc(reportPause, func() { a.write(slog.LevelWarn, "event", "left out", "kind", k.event, "count", k.leftOut.Swap(0)) })
	}
}

func (a Audit) write(level slog.Level, values ...any) {
	line := slog.NewRecord(time.Now(), level, "audit", 0)
	line.Add(values...)
	_ = a.log.Handler().Handle(context.Background(), line) // there is no other place to report it
}
