package transform

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

type function int

const (
	literal function = iota
	rest             // the final >
	wildcard
	partition
	random
	split
	splitFromLeft
	splitFromRight
	sliceFromLeft
	sliceFromRight
	left
	right
)

var functions = map[string]function{
	"wildcard": wildcard, "partition": partition, "random": random, "split": split, "left": left, "right": right,
	"splitfromleft": splitFromLeft, "splitfromright": splitFromRight, "slicefromleft": sliceFromLeft, "slicefromright": sliceFromRight,
}

// step produces the part of a result for one token of the destination.
type step struct {
	function  function
	positions []int  // of the subject's tokens that the function reads, counted from 0
	number    int    // a length in bytes, or the number of partitions
	text      []byte // the literal token, or the delimiter
}

func parse(source, destination []string) ([]step, error) {
	if (source[len(source)-1] == ">") != (destination[len(destination)-1] == ">") {
		return nil, errors.New("the source and the destination must both end with >, or neither")
	}
	var wildcards []int
	for position, token := range source {
		if token == "*" {
			wildcards = append(wildcards, position)
		}
	}
	steps := make([]step, len(destination))
	for i, token := range destination {
		if token == ">" && i == len(destination)-1 {
			steps[i] = step{function: rest, positions: []int{len(source) - 1}}
			continue
		}
		var err error
		steps[i], err = parseToken(token, wildcards)
		if err != nil {
			return nil, fmt.Errorf("%w in %q", err, token)
		}
	}
	return steps, nil
}

// parseToken parses a token of the destination. wildcards has the positions of the source's * tokens.
func parseToken(token string, wildcards []int) (step, error) {
	if index, ok := strings.CutPrefix(token, "$"); ok {
		if _, err := strconv.Atoi(index); err == nil { // other tokens, such as $KV, are literal
			return parseCall(wildcard, []string{index}, wildcards)
		}
	}
	if len(token) <= len("{{}}") || !strings.HasPrefix(token, "{{") || !strings.HasSuffix(token, "}}") {
		if !address.ValidSubject(token) || address.HasWildcard(token) {
			return step{}, errors.New("invalid token")
		}
		return step{text: []byte(token)}, nil
	}
	name, arguments, _ := strings.Cut(strings.TrimSpace(token[2:len(token)-2]), "(")
	arguments, isClosed := strings.CutSuffix(arguments, ")")
	f, isKnown := functions[strings.ToLower(strings.TrimSpace(name))]
	if !isKnown || !isClosed {
		return step{}, errors.New("unknown function")
	}
	return parseCall(f, strings.Split(arguments, ","), wildcards)
}

func parseCall(f function, arguments []string, wildcards []int) (s step, err error) {
	s.function = f
	indexes := arguments[:1]
	switch {
	case f == wildcard && len(arguments) == 1:
	case f == partition, f == random && len(arguments) == 1:
		indexes = arguments[1:]
		s.number, err = parseNumber(arguments[0])
	case f == wildcard, f == random, len(arguments) != 2:
		err = errors.New("wrong number of arguments")
	case f == split:
		s.text = []byte(strings.TrimLeft(arguments[1], " \t"))
		if strings.Contains(string(s.text), " ") {
			err = errors.New("space in the delimiter")
		}
	default:
		s.number, err = parseNumber(arguments[1])
	}
	if err != nil {
		return s, err
	}
	for _, argument := range indexes {
		index, err := parseNumber(argument)
		if err != nil || index < 1 || index > len(wildcards) {
			return s, errors.New("wildcard index out of range")
		}
		s.positions = append(s.positions, wildcards[index-1])
	}
	return s, nil
}

func parseNumber(argument string) (int, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(argument), 10, 32)
	if err != nil || n < 0 {
		return 0, errors.New("invalid number")
	}
	return int(n), nil
}
