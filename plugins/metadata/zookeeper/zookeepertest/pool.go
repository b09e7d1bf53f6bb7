package zookeepertest

import (
	"io"
	"log"
	"path"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
)

// idle has emptied servers of earlier tests. Starting Java costs more processor time than most tests.
var idle = make(chan *Server, 8)

// Start returns a server without nodes that runs alone, and waits until it serves. No other test uses it meanwhile.
func Start(t testing.TB) (s *Server) {
	t.Helper()
	Require(t)
	select {
	case s = <-idle:
		s.t = t
	default:
		s = prepare(t, FreePort(lasting{t}), "")
		s.Restart()
	}
	t.Cleanup(s.release)
	s.WaitReady()
	return s
}

// lasting is a test whose reservations last until the process ends.
type lasting struct{ testing.TB }

func (lasting) Cleanup(func()) {}

// release keeps the server for the next test if it can be emptied.
func (s *Server) release() {
	if !s.altered && !s.t.Failed() && s.empty() == nil {
		select {
		case idle <- s:
			return
		default:
		}
	}
	s.remove()
}

func (s *Server) empty() error {
	c, _, err := zk.Connect([]string{s.Address}, 10*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)))
	if err != nil {
		return err
	}
	defer c.Close()
	return deleteBelow(c, "/")
}

func deleteBelow(c *zk.Conn, parent string) error {
	children, _, err := c.Children(parent)
	for i := 0; err == nil && i < len(children); i++ {
		if child := path.Join(parent, children[i]); child != "/zookeeper" {
			if err = deleteBelow(c, child); err == nil {
				err = c.Delete(child, -1)
			}
		}
	}
	return err
}
