package api

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
)

// named is the answer to a change that has no other result.
type named struct {
	Name string `json:"name"`
}

// run carries out a command with the request's flags, and answers with its result.
func (c *call) run(words ...string) *errcode.Error {
	for _, name := range flagNames {
		if c.flag(name) {
			words = append(words, name+"=true")
		}
	}
	result, err := web.Do[any](c.gate, c.r, c.client, words...)
	if err != nil {
		return err
	}
	if name, ok := result.(string); ok {
		result = named{name}
	}
	web.WriteJSON(c.w, http.StatusOK, result)
	return nil
}

// command returns a route for a command in which {name} stands for that part of the path.
func command(pattern string) func(*call) *errcode.Error {
	return func(c *call) *errcode.Error {
		words := strings.Fields(pattern)
		for i, word := range words {
			if word[0] == '{' {
				words[i] = c.r.PathValue(strings.Trim(word, "{}"))
			}
		}
		return c.run(words...)
	}
}

// create returns the route for TOPIC CREATE or GROUP CREATE.
func create(verb string) func(*call) *errcode.Error {
	example := map[string]string{"TOPIC": `{"name":"orders","settings":{"partitions":3}}`, "GROUP": `{"name":"billing","settings":{"start":"latest"}}`}[verb]
	return func(c *call) *errcode.Error {
		var body struct {
			Name     string   `json:"name"`
			Settings settings `json:"settings"`
		}
		if err := c.decode(&body, example); err != nil {
			return err
		}
		if body.Name == "" {
			return errcode.New(errcode.BadArgs, "the body has no name", "send JSON such as "+example)
		}
		if _, err := web.Do[string](c.gate, c.r, c.client, append([]string{verb, "CREATE", body.Name}, body.Settings...)...); err != nil {
			return err
		}
		c.w.Header().Set("Location", c.r.URL.Path+"/"+url.PathEscape(body.Name))
		web.WriteJSON(c.w, http.StatusCreated, named{body.Name})
		return nil
	}
}

// alter returns the route for TOPIC ALTER or GROUP ALTER.
func alter(verb, pathName string) func(*call) *errcode.Error {
	example := map[string]string{"TOPIC": `{"settings":{"retention.time":"1d"}}`, "GROUP": `{"settings":{"start":"latest"}}`}[verb]
	return func(c *call) *errcode.Error {
		var body struct {
			Settings settings `json:"settings"`
		}
		if err := c.decode(&body, example); err != nil {
			return err
		}
		if len(body.Settings) == 0 {
			return errcode.New(errcode.BadArgs, "the body has no settings", "send JSON such as "+example)
		}
		return c.run(append([]string{verb, "ALTER", c.r.PathValue(pathName)}, body.Settings...)...)
	}
}

// address returns the topic with the partition, and with the position in a parameter, if the request has them.
func (c *call) address(position string) (string, *errcode.Error) {
	text := c.r.PathValue("topic")
	if strings.ContainsAny(text, "/@#") {
		return "", errcode.From(address.ValidTopic(text), errcode.BadName)
	}
	id, err := c.partition()
	if id != nil {
		text += "/" + strconv.Itoa(int(*id))
	}
	if c.query.Has(position) {
		text += "@" + strings.ReplaceAll(strings.TrimPrefix(c.query.Get(position), "@"), " ", "+") // the + of a time zone
	}
	return text, err
}

func offsets(c *call) *errcode.Error {
	at, err := c.address("at")
	if err != nil {
		return err
	}
	return c.run("OFFSETS", at)
}

func trim(c *call) *errcode.Error {
	if !c.query.Has("partition") || !c.query.Has("before") {
		return errcode.New(errcode.BadArgs, "a trim needs a partition and a position", "add parameters such as ?partition=0&before=17")
	}
	to, err := c.address("before")
	if err == nil {
		to, err = web.Do[string](c.gate, c.r, c.client, "TOPIC", "TRIM", to)
	}
	if err != nil {
		return err
	}
	start, _ := address.Parse([]byte(to)) // this broker has written it
	web.WriteJSON(c.w, http.StatusOK, map[string]any{"topic": string(start.Topic), "partition": start.Partition, "log_start": start.Position.N})
	return nil
}

func seek(c *call) *errcode.Error {
	const example = `{"to":["orders@earliest","refunds/0@17"]} or {"from":"GROUP"}`
	var body struct {
		To   []string `json:"to"`
		From string   `json:"from"`
	}
	if err := c.decode(&body, example); err != nil {
		return err
	}
	if (body.From == "") == (len(body.To) == 0) {
		return errcode.New(errcode.BadArgs, "a seek needs either to or from", "send JSON such as "+example)
	}
	words := []string{"GROUP", "SEEK", c.r.PathValue("group")}
	for _, to := range body.To {
		if !strings.Contains(to, "@") { // the command would take force=true for an option
			return errcode.New(errcode.BadAddress, "an address in to has no position", "send JSON such as "+example)
		}
		words = append(words, to)
	}
	if body.From != "" {
		words = append(words, "from="+body.From)
	}
	return c.run(words...)
}

func plugins(c *call) *errcode.Error {
	if c.query.Has("broker") {
		return c.run("PLUGIN", "LIST", "broker="+c.query.Get("broker"))
	}
	return c.run("PLUGIN", "LIST")
}
