package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/outbox-relay/outbox-relay/internal/operations/command"
)

const manHeader = `.TH OUTBOX\-RELAY 1
.SH NAME
outbox\-relay \- publish the events of a PostgreSQL outbox table to RabbitMQ
.SH SYNOPSIS
.B outbox\-relay
.I command
.RI [ flags ]
.SH DESCRIPTION
Services insert events into the outbox table in the transaction that changes their data.
.B outbox\-relay run
publishes the events to RabbitMQ. The other commands create the table, and show and repair what goes wrong.
`

const manFooter = `.SH FILES
.TP
.I /etc/outbox\-relay/config.yaml
The settings of the service outbox\-relay. Other commands read them with
.BR \-\-config .
.TP
.I /usr/share/doc/outbox\-relay/
How to install, use and operate the relay.
`

// manPage returns the manual page in the format of man(7).
func manPage() ([]byte, error) {
	k, err := parser(&command.CLI{})
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(manHeader)
	fmt.Fprint(out, ".SH COMMANDS\n")
	for _, c := range k.Model.Children {
		fmt.Fprintf(out, ".SS %s\n%s\n", roff(strings.TrimPrefix(c.Summary(), "outbox-relay ")), roff(c.Help))
		for _, argument := range c.Positional {
			writeEntry(out, argument.Summary(), argument)
		}
		for _, flag := range c.Flags {
			name := "--" + flag.Name
			if !flag.IsBool() {
				name += "=" + flag.FormatPlaceHolder()
			}
			writeEntry(out, name, flag.Value)
		}
	}
	fmt.Fprint(out, manFooter)
	return out.Bytes(), nil
}

// writeEntry writes a flag or an argument with its description.
func writeEntry(out *bytes.Buffer, name string, value *kong.Value) {
	fmt.Fprintf(out, ".TP\n\\fB%s\\fR\n%s\n", roff(name), roff(value.Help))
	if value.Default != "" {
		fmt.Fprintf(out, "Default: %s.\n", roff(value.Default))
	}
	if value.Flag != nil && len(value.Flag.Envs) > 0 {
		fmt.Fprintf(out, "Environment variable: %s.\n", roff(value.Flag.Envs[0]))
	}
}

// roff escapes the characters of text that have a meaning in a manual page.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return text
}

// compressedManPage returns the manual page in the form in which it is installed.
func compressedManPage() ([]byte, error) {
	text, err := manPage()
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	w, err := gzip.NewWriterLevel(&out, gzip.BestCompression)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(text)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
