package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"
)

// image is what a Containerfile describes.
type image struct {
	arch    string
	created time.Time
	trees   []tree
	config  runConfig
}

// tree is a directory whose content is copied into the image.
type tree struct {
	source, target string
	uid, gid       int
}

// runConfig has the field names of Docker's image specification.
type runConfig struct {
	User                  string
	Env, Entrypoint       []string
	ExposedPorts, Volumes map[string]struct{}
	Healthcheck           healthCheck
}

type healthCheck struct {
	Test                           []string
	Interval, Timeout, StartPeriod time.Duration
}

var errForm = errors.New("this form is not supported; use another, or add it to packaging/internal/image")

// parse reads the forms that our Containerfile uses, and refuses others.
func (im *image) parse(text string) error {
	im.config.ExposedPorts = map[string]struct{}{}
	im.config.Volumes = map[string]struct{}{}
	for line := range strings.Lines(strings.ReplaceAll(text, "${TARGETARCH}", im.arch)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' || line == "FROM scratch" || line == "ARG TARGETARCH" {
			continue
		}
		if err := im.apply(line); err != nil {
			return fmt.Errorf("read %q in the Containerfile: %w", line, err)
		}
	}
	return nil
}

func (im *image) apply(line string) error {
	c := &im.config
	switch verb, rest, _ := strings.Cut(line, " "); {
	case verb == "ENTRYPOINT":
		return json.Unmarshal([]byte(rest), &c.Entrypoint)
	case verb == "HEALTHCHECK":
		return c.Healthcheck.parse(rest)
	case strings.ContainsAny(rest, `"'$\*`):
		return errForm
	case verb == "COPY":
		return im.addTree(strings.Fields(rest))
	case verb == "ENV" && strings.Contains(rest, "="):
		c.Env = append(c.Env, strings.Fields(rest)...)
	case verb == "USER":
		c.User = rest
	case verb == "VOLUME" && !strings.Contains(rest, " "):
		c.Volumes[rest] = struct{}{}
	case verb == "EXPOSE" && !strings.Contains(rest, "/"):
		for port := range strings.FieldsSeq(rest) {
			c.ExposedPorts[port+"/tcp"] = struct{}{}
		}
	default:
		return errForm
	}
	return nil
}

func (im *image) addTree(args []string) error {
	var t tree
	if len(args) == 3 {
		if _, err := fmt.Sscanf(args[0], "--chown=%d:%d", &t.uid, &t.gid); err != nil {
			return errForm
		}
		args = args[1:]
	}
	if len(args) != 2 || !strings.HasSuffix(args[0], "/") {
		return errForm
	}
	t.source = args[0]
	t.target = strings.Trim(args[1], "/")
	im.trees = append(im.trees, t)
	return nil
}

func (h *healthCheck) parse(text string) error {
	options, command, _ := strings.Cut(text, "CMD ")
	flags := flag.NewFlagSet("HEALTHCHECK", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.DurationVar(&h.Interval, "interval", 0, "")
	flags.DurationVar(&h.Timeout, "timeout", 0, "")
	flags.DurationVar(&h.StartPeriod, "start-period", 0, "")
	var words []string
	if err := json.Unmarshal([]byte(command), &words); err != nil {
		return err
	}
	h.Test = append([]string{"CMD"}, words...)
	return flags.Parse(strings.Fields(options))
}
