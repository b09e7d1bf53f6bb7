// Package request has the requests of clients as types, whatever their protocol is. It checks their values and their
// record batches. The server and tlfake share it. It has no I/O.
package request

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// UnknownTopic returns the error for a topic that does not exist.
func UnknownTopic[T string | []byte](name T) *errcode.Error {
	return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", errcode.Clip(name)),
		"create it with TOPIC CREATE, or check with TOPIC LIST")
}

// ReadAddress parses an address to read from. If literal is true, the field is only a name.
func ReadAddress(field []byte, literal bool) (address.Address, *errcode.Error) {
	if literal {
		return address.ParseLiteral(field), nil
	}
	addr, err := address.Parse(field)
	if err == nil {
		err = addr.ForRead()
	}
	if err != nil {
		return addr, errcode.From(err, errcode.BadAddress)
	}
	return addr, nil
}

// JSONFault describes an error in JSON without Go's type names.
func JSONFault(err error) string {
	var kind *json.UnmarshalTypeError
	var syntax *json.SyntaxError
	switch {
	case errors.As(err, &kind) && kind.Field != "":
		return fmt.Sprintf("the value of %q is of the wrong kind: %s", errcode.Clip(kind.Field), errcode.Clip(kind.Value))
	case errors.As(err, &kind):
		return "expected an object, but got: " + kind.Value
	case errors.As(err, &syntax):
		return fmt.Sprintf("%v, at byte %d", syntax, syntax.Offset)
	}
	return err.Error()
}
