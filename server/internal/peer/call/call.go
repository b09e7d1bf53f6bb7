// Package call has the typed calls between brokers. A Call names the types of its arguments and result once, for the
// sender and for the handler in the receiver's Registry.
//
// On the wire a call is a JSON object, the command, in a message of peer.KindCall. Its form depends on the Layer:
//
//	Broker   {"name":NAME,"topic":TOPIC,ARGUMENTS}
//	Groups   {"name":"groups","topic":"","groups":{"kind":NAME,ARGUMENTS}}
//	Service  {"name":"survey","topic":"","survey":{"about":NAME,ARGUMENTS}}
//
// A broker ignores unknown arguments, and answers an unknown call with NOT_SUPPORTED.
package call

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Layer is the part of a server that answers a call. Each has its own names.
type Layer struct {
	wrapper string // name of the command that contains the call; empty: the call is the command
	nameKey string
	noun    string // for a call, in errors
}

// The layers.
var (
	Broker  = Layer{nameKey: "name", noun: "command"}
	Groups  = Layer{wrapper: "groups", nameKey: "kind", noun: "request"}
	Service = Layer{wrapper: "survey", nameKey: "about", noun: "question"}
)

// NoArgs are the arguments of a call that has none.
type NoArgs struct{}

// NoResult is the result of a call that has none. It is always nil.
type NoResult *struct{}

// Attached is a result with bytes that are too many for JSON. They follow the answer's JSON, after a line feed.
type Attached interface {
	// Attachment returns the bytes in parts.
	Attachment() [][]byte
}

// Attacher is the pointer to an Attached result.
type Attacher interface {
	// Attach gets the bytes after the JSON is decoded, and may keep them.
	Attach(bytes []byte) error
}

// Call is one kind of call, with the struct A as its arguments and the result R.
type Call[A, R any] struct {
	layer Layer
	name  string
}

// New declares a call. Its name and the JSON of A and R must stay as they were released.
func New[A, R any](layer Layer, name string) Call[A, R] { return Call[A, R]{layer, name} }

// Sender reaches other brokers.
type Sender interface {
	// Ask passes a command to a broker's Registry, and decodes its result, if there is one, into the pointer result.
	Ask(ctx context.Context, broker int32, command []byte, result any) error
}

// Ask makes the call at another broker.
func (c Call[A, R]) Ask(ctx context.Context, s Sender, broker int32, args A) (result R, _ error) {
	command, err := c.encode(args)
	if err == nil {
		err = s.Ask(ctx, broker, command, &result)
	}
	return result, err
}

func (c Call[A, R]) encode(args A) ([]byte, error) {
	object, err := json.Marshal(&args)
	if err != nil {
		return nil, err
	}
	name := c.name
	if c.layer != Broker {
		object = fmt.Appendf(nil, "{%q:%s}", c.layer.wrapper, prepend(c.layer.nameKey, name, object))
		name = c.layer.wrapper
	}
	if !bytes.HasPrefix(object, []byte(`{"topic":`)) {
		object = prepend("topic", "", object)
	}
	return prepend(Broker.nameKey, name, object), nil
}

// prepend adds a first field to a JSON object.
func prepend(key, value string, object []byte) []byte {
	text := fmt.Appendf(nil, "{%q:%q", key, value)
	if string(object) != "{}" {
		text = append(text, ',')
	}
	return append(text, object[1:]...)
}

// Handler answers one kind of call.
type Handler struct {
	layer Layer
	name  string
	serve func(ctx context.Context, object []byte) (any, error)
}

// Handler returns f for Registry.Register. If its result is a nil pointer, the answer has none.
func (c Call[A, R]) Handler(f func(ctx context.Context, args A) (R, error)) Handler {
	return Handler{c.layer, c.name, func(ctx context.Context, object []byte) (any, error) {
		var args A
		if err := json.Unmarshal(object, &args); err != nil {
			return nil, err
		}
		result, err := f(ctx, args)
		if v := reflect.ValueOf(result); v.Kind() == reflect.Pointer && v.IsNil() {
			return nil, err
		}
		return result, err
	}}
}

// Registry has the handlers of one broker. The zero value is empty. It is safe for concurrent use.
type Registry struct {
	mu     sync.Mutex
	layers map[Layer]map[string]Handler
}

// Register adds all handlers of a layer at once. From then on, its other calls count as those of a later version.
func (r *Registry) Register(handlers ...Handler) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.layers == nil {
		r.layers = make(map[Layer]map[string]Handler)
	}
	for _, h := range handlers {
		if r.layers[h.layer] == nil {
			r.layers[h.layer] = make(map[string]Handler)
		}
		r.layers[h.layer][h.name] = h
	}
}

// ErrStarting means that the layer of a call has not registered its handlers yet.
var ErrStarting = errors.New("the broker is starting")

// HandleCommand runs the handler for the command of another broker, and returns its result if it has one.
func (r *Registry) HandleCommand(ctx context.Context, command []byte) (any, error) {
	layer, name, object, err := decode(Broker, command)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	handlers, hasStarted := r.layers[layer]
	h, isKnown := handlers[name]
	r.mu.Unlock()
	switch {
	case !hasStarted:
		return nil, ErrStarting
	case !isKnown:
		return nil, errcode.New(errcode.NotSupported, fmt.Sprintf("this broker does not know the %s %.40q", layer.noun, name),
			"upgrade all brokers to the same version")
	}
	return h.serve(ctx, object)
}

// decode returns the call in an object of a layer, and the object with its arguments.
func decode(layer Layer, object []byte) (_ Layer, name string, args []byte, _ error) {
	var fields map[string]json.RawMessage
	err := json.Unmarshal(object, &fields)
	if err == nil && fields[layer.nameKey] != nil {
		err = json.Unmarshal(fields[layer.nameKey], &name)
	}
	for _, inner := range []Layer{Groups, Service} {
		if layer == Broker && name == inner.wrapper {
			return decode(inner, fields[name])
		}
	}
	return layer, name, object, err
}
