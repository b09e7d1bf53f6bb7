package request

// Admin is an administrative request: it shows or changes topics, groups, users or brokers. A type becomes one by
// embedding Returns.
type Admin interface{ isAdmin() }

// Answered is an Admin whose answer has the type A.
type Answered[A any] interface {
	Admin
	answeredBy(A)
}

// Returns declares the type of a request's answer. It has no size.
type Returns[A any] struct{}

func (Returns[A]) isAdmin()     {}
func (Returns[A]) answeredBy(A) {}

// Name is the answer to a change without another result: the name of the changed topic, group, user or plugin.
type Name = string
