package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/protocol"
)

func accessSetPassword(contextFile *string) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "set-password IDENTITY", Short: "Set or replace the password of an identity", Args: cobra.ExactArgs(1),
		Long: `Set the password with which an identity logs in on every protocol. Its name is the user name.
The password needs at least 12 characters.

The command asks for the password on a terminal, and otherwise reads it from standard input. Brokers close the connections
that have used the previous password. "trunkline access drop-credential IDENTITY password" removes it.`,
		Example: `  trunkline access set-password ann@example.com
  trunkline access set-password billing --from-file billing.password`,
		RunE: func(cmd *cobra.Command, args []string) error {
			password, err := readPassword(cmd, file)
			if err != nil {
				return err
			}
			if strings.TrimSpace(password) != password {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: the password begins or ends with a space, which is part of it")
			}
			return withIdentity(cmd.Context(), *contextFile, args[0], func(ctx context.Context, a *client.Admin) error {
				if err := a.SetPassword(ctx, args[0], password); err != nil {
					return err
				}
				return printResult(cmd.OutOrStdout(), fields{"name": args[0]}, "set the password of %s\n", args[0])
			})
		},
	}
	cmd.Flags().StringVar(&file, "from-file", "", "read the password from this file")
	return cmd
}

func readPassword(cmd *cobra.Command, file string) (string, error) {
	if cmd.Flags().Changed("from-file") {
		text, err := textfile.ReadRaw(file)
		return textfile.Line(text), err
	}
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		text, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), 4*protocol.MaxPasswordBytes))
		return textfile.Line(text), err
	}
	// In raw mode, Ctrl-C ends the read. As a signal it would be caught, and leave the prompt waiting.
	state, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return "", err
	}
	defer func() { _ = term.Restore(int(in.Fd()), state) }()
	terminal := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{in, os.Stderr}, "")
	var typed [2]string
	for i, prompt := range []string{"New password: ", "Repeat it: "} {
		if typed[i], err = terminal.ReadPassword(prompt); err != nil {
			return "", fmt.Errorf("no password was entered: %w", err)
		}
	}
	if typed[0] != typed[1] {
		return "", errors.New("the two passwords differ")
	}
	return typed[0], nil
}
