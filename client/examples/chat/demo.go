package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// demo runs three users as processes, so that it can kill one, and checks every line that they print.
func demo(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel() // kills the processes
	var s script
	lobby, kitchen := "lobby-"+rand.Text(), "kitchen-"+rand.Text()
	eve := s.join(ctx, kitchen, "eve")
	s.expect(`"eve" is online`, eve)
	ann := s.join(ctx, lobby, "ann")
	s.expect(`"ann" is online`, ann)
	bob := s.join(ctx, lobby, "bob")
	s.expect(`"ann" is online`, bob)
	s.expect(`"bob" is online`, ann, bob)
	for _, text := range []string{"hello", "how are you?", "lunch at noon?"} {
		s.say(ann, text, ann, bob)
		s.say(bob, "you said "+text, ann, bob)
	}
	s.say(eve, "it is quiet here", eve)
	if s.err != nil {
		return s.err
	}
	fmt.Println("bob's process is killed")
	s.err = bob.Process.Kill()
	s.expect(`"bob" is offline`, ann)
	s.say(ann, "bye", ann)
	s.say(eve, "bye", eve)
	if s.err != nil {
		return s.err
	}
	fmt.Println("ok: each message reached its own room once, and only bob went offline")
	return errors.Join(ann.keyboard.Close(), eve.keyboard.Close(), ann.Wait(), eve.Wait())
}

type user struct {
	*exec.Cmd
	name     string
	keyboard io.WriteCloser
	screen   *bufio.Scanner
}

// script skips all steps after the first that fails.
type script struct{ err error }

func (s *script) join(ctx context.Context, room, name string) *user {
	if s.err != nil {
		return nil
	}
	cmd := exec.CommandContext(ctx, os.Args[0], "-room", room, "-name", name)
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	s.err = errors.Join(inErr, outErr, cmd.Start())
	return &user{cmd, name, in, bufio.NewScanner(out)}
}

func (s *script) say(u *user, text string, audience ...*user) {
	if s.err == nil {
		time.Sleep(200 * time.Millisecond) // the user types
		_, s.err = fmt.Fprintln(u.keyboard, text)
		s.expect(fmt.Sprintf("%q", u.name+": "+text), audience...)
	}
}

// expect checks the next line that each of the users sees.
func (s *script) expect(line string, users ...*user) {
	for _, u := range users {
		switch {
		case s.err != nil:
		case !u.screen.Scan():
			s.err = fmt.Errorf("%s never saw %s", u.name, line)
		case u.screen.Text() != line:
			s.err = fmt.Errorf("%s saw %s instead of %s", u.name, u.screen.Text(), line)
		default:
			fmt.Println(u.name, "sees", line)
		}
	}
}
