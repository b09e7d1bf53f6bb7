package groups

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A member is a process of its own, so that it can be stopped and killed. It prints what it processes:
//
//	assign PARTITION OFFSET
//	read PARTITION OFFSET VALUE   before it commits
//	revoke PARTITION
//	join and lost, for its membership
const (
	memberEnv = "TRUNKLINE_TEST_MEMBER" // file with the address of the server, which changes with each start
	session   = 2 * time.Second
	// fetched is how many records a member reads and commits at a time.
	fetched = 50
)

// memberMain joins the group until SIGTERM, again after each failure.
func memberMain(addressFile string) int {
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	for {
		err := newMember(addressFile).run(term)
		if err == nil {
			return 0
		}
		fmt.Println("lost", strings.ReplaceAll(err.Error(), " ", "_"))
		pause := time.NewTimer(100 * time.Millisecond)
		select {
		case <-pause.C:
		case <-term:
			return 0
		}
	}
}

type member struct {
	file       string // with the address
	conn       net.Conn
	lines      *bufio.Reader
	generation string
	next       map[string]int64 // offsets by partition
	revoked    bool
}

func newMember(file string) *member { return &member{file: file, next: make(map[string]int64)} }

// errFenced means that the server has ended the membership.
var errFenced = errors.New("fenced")

func (m *member) run(term <-chan os.Signal) error {
	address, err := os.ReadFile(m.file)
	if err != nil {
		return err
	}
	conn, err := net.DialTimeout("tcp", string(address), time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	m.conn, m.lines = conn, bufio.NewReader(conn)
	if _, err := m.lines.ReadString('\n'); err != nil { // INFO
		return err
	}
	if _, err := m.ask(`CONNECT {"verbose":true}`); err != nil {
		return err
	}
	if _, err := m.ask(fmt.Sprintf("JOIN g load session=%s", session)); err != nil {
		return err
	}
	fmt.Println("join")
	for {
		select {
		case <-term:
			_, err := m.ask("LEAVE g")
			return err
		default:
		}
		idle := true
		for p := range m.next {
			n, err := m.process(p)
			if err != nil {
				return err
			}
			idle = idle && n == 0
			if m.revoked {
				break
			}
		}
		if m.revoked {
			m.revoked = false
			if _, err := m.ask("ACCEPT g " + m.generation); err != nil {
				return err
			}
		}
		if idle {
			if _, err := m.ask("PING"); err != nil { // takes events in
				return err
			}
			<-time.After(5 * time.Millisecond)
		}
	}
}

// process reads some records of a partition, prints them, and commits.
func (m *member) process(p string) (int, error) {
	from := m.next[p]
	records, err := m.ask(fmt.Sprintf("GET %s@%d %d", p, from, fetched))
	if err != nil || len(records) == 0 {
		return 0, err
	}
	if next, mine := m.next[p]; !mine || next != from { // it was revoked or moved meanwhile
		return len(records), nil
	}
	for i, value := range records {
		fmt.Println("read", p, from+int64(i), value)
	}
	m.next[p] = from + int64(len(records))
	_, err = m.ask(fmt.Sprintf("COMMIT g %s %s@%d", m.generation, p, m.next[p]))
	return len(records), err
}

// ask sends a request and returns the values of the records before its answer. It handles the events between them.
func (m *member) ask(request string) (values []string, err error) {
	if err := m.conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return nil, err
	}
	if _, err := io.WriteString(m.conn, request+"\n"); err != nil {
		return nil, err
	}
	for {
		line, err := m.lines.ReadString('\n')
		if err != nil {
			return nil, err
		}
		fields := strings.Fields(line)
		switch fields[0] {
		case "MSG":
			size, err := strconv.Atoi(fields[len(fields)-1])
			if err != nil {
				return nil, err
			}
			value := make([]byte, size+2)
			if _, err := io.ReadFull(m.lines, value); err != nil {
				return nil, err
			}
			values = append(values, string(value[:size]))
		case "PING":
			if _, err := io.WriteString(m.conn, "PONG\n"); err != nil {
				return nil, err
			}
		case "ASSIGN":
			m.generation = fields[2]
			for _, at := range fields[3:] {
				p, offset, _ := strings.Cut(at, "@")
				if m.next[p], err = strconv.ParseInt(offset, 10, 64); err != nil {
					return nil, err
				}
				fmt.Println("assign", p, offset)
			}
		case "REVOKE":
			m.generation, m.revoked = fields[2], true
			for _, p := range fields[3:] {
				delete(m.next, p)
				fmt.Println("revoke", p)
			}
		case "+OK", "PONG":
			return values, nil
		case "-ERR":
			if strings.Contains(line, "STALE_GENERATION") {
				return nil, errFenced
			}
			return nil, errors.New(strings.TrimSpace(line))
		default:
			return nil, fmt.Errorf("unexpected %q", line)
		}
	}
}
