package live

import (
	"slices"
	"strings"
)

// Served reports to one publisher whether services use a subject. It remembers the last subject for which that was
// true. The zero value is ready for use. It is not safe for concurrent use.
type Served struct {
	subject string
	version uint64 // the router's version + 1 when subject was found to be served; 0: no subject is remembered
}

// Is reports whether a subject belongs to a service or a work queue: it has a queue subscription, or a subscription
// that has received a request. Subscriptions of other brokers count, because a topic would take the messages from them
// as well. Patterns that begin with a wildcard do not count, because their subscribers often only monitor requests.
func (s *Served) Is(r *Router, subject []byte) bool {
	if r.count.Load() == 0 {
		return false
	}
	version := r.version.Load() + 1
	if s.version == version && s.subject == string(subject) {
		return true
	}
	var m matches
	r.match(subject, &m)
	for _, list := range [3][]*Sub{m.members, m.plain, m.remote} {
		for _, sub := range list {
			if (sub.queueGroup != "" || sub.answers.Load()) && !sub.isMonitor() {
				s.subject, s.version = string(subject), version
				return true
			}
		}
	}
	return false
}

// Unheard reports to one publisher that a range of subjects has no subscriptions at any broker, so that it need not
// publish to them. The zero value is ready for use. It is not safe for concurrent use.
type Unheard struct {
	version uint64 // the router's version + 1 at the last check
	result  bool
}

// Is reports whether no subscription matches a subject that begins with these tokens, which end with a dot. They must
// be the same in every call.
func (u *Unheard) Is(r *Router, tokens []byte) bool {
	if version := r.version.Load() + 1; u.version != version {
		u.version, u.result = version, !r.reaches(tokens)
	}
	return u.result
}

// Bound reports to one sender whether a subject has the subscriptions for which it sends. The zero value is ready for
// use. It is not safe for concurrent use.
type Bound struct {
	version             uint64 // the router's version + 1 at the last check
	subject, queueGroup string
	exact, result       bool
}

// Is reports whether a subject has a subscription at any broker. If queueGroup is not empty, only its members count.
// Patterns that begin with a wildcard do not count, see Served. With exact, no wildcard does.
func (b *Bound) Is(r *Router, subject, queueGroup string, exact bool) bool {
	if version := r.version.Load() + 1; b.version != version || b.subject != subject || b.queueGroup != queueGroup || b.exact != exact {
		var m matches
		r.match([]byte(subject), &m)
		*b = Bound{version, subject, queueGroup, exact, slices.ContainsFunc(slices.Concat(m.plain, m.members, m.remote), func(s *Sub) bool {
			return (queueGroup == "" || s.queueGroup == queueGroup) && !s.isMonitor() && (!exact || s.pattern == subject)
		})}
	}
	return b.result
}

func (s *Sub) isMonitor() bool {
	return strings.HasPrefix(s.pattern, "*") || strings.HasPrefix(s.pattern, ">")
}
