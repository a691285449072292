package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyTheLatestPasswordWorks(t *testing.T) {
	for _, change := range []PasswordChange{{OldWorks: true}, {NewRefused: true}} {
		s := newStory(Topic{}, Settings{})
		change.Span = s.tick()
		s.Passwords = append(s.Passwords, &change)
		require.Contains(t, s.rules(), "password-not-replaced")
	}
}
