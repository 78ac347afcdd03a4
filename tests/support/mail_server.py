"""A mail server that keeps the last message."""

import asyncio


class MailServer:
    """Implements just enough SMTP (RFC 5321) for a client to deliver one message."""

    def __init__(self) -> None:
        self.got, self.refuses = "", ""

    async def talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 mail.example.com ESMTP\r\n")
        while line := (await reader.readline()).decode().strip().upper():
            answer = "250 OK"
            if line.startswith("RCPT") and self.refuses:
                answer = self.refuses
            elif line == "DATA":
                writer.write(b"354 Go ahead\r\n")
                self.got = (await reader.readuntil(b"\r\n.\r\n"))[:-3].decode()
            elif line == "QUIT":
                answer = "221 Bye"
            writer.write(f"{answer}\r\n".encode())
        writer.close()
